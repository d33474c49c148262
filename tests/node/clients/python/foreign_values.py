import sys

from paxos_kv import KVStoreDict

store = KVStoreDict(sys.argv[1])
for key in ["deep", "long"]:
    text = store[key]
    assert isinstance(text, str) and len(text) == 100_000, type(text)
deep = []
for _ in range(100_000):
    deep = [deep]
try:
    store["k"] = deep
    raise AssertionError("such a value was taken")
except ValueError as error:
    assert "deep" in str(error), error
store["a/../b"] = 1
assert store["a/../b"] == 1 and store["b"] is None and "a/../b" in store.keys()  # noqa: SIM118
print("done")
