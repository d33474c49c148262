import socket
import ssl
import sys

for offered in (["h2"], ["http/1.1", "h2"]):
    context = ssl.create_default_context(cafile="tls/ca.pem")
    context.set_alpn_protocols(offered)
    host, port = sys.argv[1].split(":")
    with context.wrap_socket(socket.create_connection((host, int(port)), 20), server_hostname=host) as tls:
        tls.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        print(tls.selected_alpn_protocol(), "frame", tls.recv(9)[3])
