"""Holds a watch and a lease with python-etcd3 or etcd3gw. libraries.py describes the input and output."""

import importlib
import os
import sys
import threading
import time

library, (host, port) = sys.argv[1], sys.argv[2].split(":")
client = importlib.import_module(library).client(host=host, port=int(port))


def watch() -> None:
    events, _cancel = client.watch("key")
    for event in events:
        os.write(1, f"event {event.version if library == 'etcd3' else event['kv']['version']}\n".encode())


def renew() -> None:
    ttl = int(input())
    lease = client.lease(ttl)
    while True:
        answer = lease.refresh()
        os.write(1, f"renewed {answer[0].TTL if library == 'etcd3' else answer}\n".encode())
        time.sleep(ttl / 3)


threading.Thread(target=watch).start()
renew()
