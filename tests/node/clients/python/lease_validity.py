import sys
import time

import paxos_kv

kept = paxos_kv.KVStoreDict(sys.argv[1], timeout=20).keep_alive(1)
first = kept._renewed
while kept._renewed == first:
    assert kept.remaining < 5
    time.sleep(0.01)
assert kept.remaining < 5
