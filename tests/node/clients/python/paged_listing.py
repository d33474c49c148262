import sys

import paxos_kv

r = paxos_kv.KVStoreDict(sys.argv[1]).records("k/").records
print(len(r), r[0].mod_revision - r[-1].mod_revision)
