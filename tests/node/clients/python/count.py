import sys

from paxos_kv import KVStoreDict, OutcomeUnknown

store = KVStoreDict(*sys.argv[2:], timeout=20.0)
done = unknown = 0
for _ in range(int(sys.argv[1])):
    try:
        store.update("counter", lambda n: (n or 0) + 1)
        done += 1
    except OutcomeUnknown:
        unknown += 1
print(done, unknown)
