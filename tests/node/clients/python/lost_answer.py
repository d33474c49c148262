import sys

import paxos_kv

paxos_kv.KVStoreDict(*sys.argv[1:], timeout=20).txn(success=[{"put": {"key": "n", "val": 1}}])
