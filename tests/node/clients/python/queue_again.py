import sys

import paxos_kv

store = paxos_kv.KVStoreDict(sys.argv[1], timeout=20)
with store.lock("locks/counter", 600) as lock:
    print(lock.token)
