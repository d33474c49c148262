import sys

import paxos_kv

store = paxos_kv.KVStoreDict(*sys.argv[1:], timeout=20)
try:
    with store.lock("locks/counter", ttl=4) as lock:
        count = store["counter"] or 0
        print(lock.token, flush=True)
        input()
        print(store.txn([lock.guard], [{"put": {"key": "counter", "val": count + 1}}]).succeeded, lock.remaining)
except paxos_kv.LockLost:
    print("lost")
