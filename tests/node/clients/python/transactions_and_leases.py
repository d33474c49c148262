import sys

from paxos_kv import Compacted, KVStoreDict, LeaseNotFound


def raised(kind, call):
    try:
        call()
    except kind as error:
        return error
    raise AssertionError(f"no {kind}")


store = KVStoreDict(*sys.argv[1:], timeout=20)
key = b"k/\xff\0+"
changes = store.watch_prefix("k/", previous=True)
nested = {"txn": {"success": [{"put": {"key": "k/json", "val": {"key": [1]}}}]}}
is_absent = {"key": key, "op": "=", "version": 0}
create = [is_absent], [{"put": {"key": key, "val": b"\xfe"}}, nested], [{"get": {"key": key}}]
first, second = store.txn(*create), store.txn(*create)
record = store.record(key)
assert first and not second and second.responses[0]["get"]["records"] == [record], second
assert record.value == record.raw == b"\xfe" and store.record(record.key) == record
assert store["k/json"] == store.record("k/json").value == {"key": [1]}
deleted = store.txn(success=[{"delete": {"prefix": "k/", "previous": True}}])
assert deleted.responses[0]["delete"]["previous"][1] == record
assert len(store.records("k/", first.revision).records) == 2 and store.records("k/").records == []
put, delete = next(changes), next(changes)
assert (put.revision, len(put.events), put.events[0].record) == (first.revision, 2, record)
assert delete.events[1].deleted and delete.events[1].previous == record
store.compact(deleted.revision)
assert raised(Compacted, lambda: store.watch_prefix("k/", first.revision)).oldest == deleted.revision
raised(Compacted, lambda: store.records("k/", first.revision))
lease = store.grant(600)
assert store.write(key, 1, lease=lease) == lease and store.renew(lease) == 600
assert store.leases() == [lease] and store.lease(lease).keys == [record.key]
store.revoke(lease)
assert store.lease(lease) is None and store.record(key) is None
raised(LeaseNotFound, lambda: store.renew(lease))
with store.watch_prefix("brief") as expiry:
    lease = store.write("brief", b"\xfd", ttl=2)
    assert next(expiry).events[0].record.lease == lease and next(expiry).events[0].deleted
store.write("blob", b"\xff")
assert store["blob"] == b"\xff"
