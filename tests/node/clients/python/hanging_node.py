import os
import socket
import sys
import threading
import time

from paxos_kv import KVStoreDict, OutcomeUnknown

hangs, good = sys.argv[1:]
store = KVStoreDict(hangs, good, timeout=3.0)
assert store.entry("k") == (1, 1) and store.put("k", 1, 1)
store = KVStoreDict(hangs, good, timeout=3.0)
try:
    store.put("k", 1, 1)
    raise AssertionError("the write may have been done")
except OutcomeUnknown:
    assert store.put("k", 1, 1), "the next call begins with the next node"


def drip():
    while True:
        client = drips.accept()[0]
        threading.Thread(target=send, args=[client], daemon=True).start()


def send(client):
    try:
        while True:
            client.sendall(b"H")
            time.sleep(0.05)
    except OSError:
        pass


drips = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=drip, daemon=True).start()
store = KVStoreDict(f"http://127.0.0.1:{drips.getsockname()[1]}", good, timeout=3.0)
assert store.entry("k") == (1, 1)

os.environ["http_proxy"] = "http://127.0.0.1:1"
assert KVStoreDict(good).entry("k") == (1, 1), "a proxy is for other machines"


def look_up(host, *_, flags=0, **__):
    if flags:
        raise socket.gaierror("it is a name")
    time.sleep(60)


socket.getaddrinfo = look_up
store = KVStoreDict("http://localhost:1", timeout=0.3)
try:
    store.put("k", 1, 1)
    raise AssertionError("there is no node")
except TimeoutError as error:
    assert "localhost" in str(error), error
print("done")
