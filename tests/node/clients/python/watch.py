import sys

import paxos_kv

try:
    for change in paxos_kv.KVStoreDict(*sys.argv[1:], timeout=20).watch_prefix("k/", 2):
        for _ in change.events:
            print(change.revision, flush=True)
except paxos_kv.Compacted:
    print("compacted", flush=True)
