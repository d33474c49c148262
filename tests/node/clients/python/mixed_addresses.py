import sys

import paxos_kv

print(paxos_kv.KVStoreDict(*sys.argv[1:], timeout=60)["k"])
