import sys

from paxos_kv import KVStoreDict

store = KVStoreDict(*sys.argv[1:])
with store.session() as session:
    for _ in range(10):
        session.update("counter", lambda number: (number or 0) + 1)
    assert store["counter"] == 10, store["counter"]
    session._name = "1.0"  # A session that is not open.
    session["counter"] = 11
    assert store["counter"] == 11
    try:
        session.retry()
        raise AssertionError("nothing is unknown")
    except ValueError:
        pass
print("done")
