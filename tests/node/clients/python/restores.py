import sys

import paxos_kv

changes, seen = paxos_kv.KVStoreDict(sys.argv[1]).watch("k"), []
while True:
    try:
        seen.append(next(changes)[0] or "")
    except paxos_kv.ClusterRestored:
        seen.append("!")
    except ValueError:
        break
print(*seen, end="")
