import sys

import paxos_kv

store = paxos_kv.KVStoreDict(sys.argv[1])
records = store.records("p/").records
assert len(records) == 1001 and store.record(records[999].key).raw == b"v"
store.txn(success=[{"put": {"key": b"q\xff", "val": b"v"}}, {"put": {"key": "blob", "val": b"\xff"}}])
assert len(store) == 1003 and "blob" in store
store["blob"] = 1
assert store["blob"] == 1
