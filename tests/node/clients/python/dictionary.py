import sys

from paxos_kv import KVStoreDict

store = KVStoreDict(*sys.argv[1:])
other = KVStoreDict(*reversed(sys.argv[1:]))
assert store["a/b c"] is None and "a/b c" not in store
store["a/b c"] = {"x": [1, None, "é"]}
other["n"] = 1
assert other["a/b c"] == {"x": [1, None, "é"]} and "n" in store and len(store) == 2
assert store.keys() == list(other) == ["a/b c", "n"]
assert store.update("n", lambda n: n + 1) == 2 and other["n"] == 2
assert other.entry("n") == (2, 2)
assert not store.put("n", 9, 2) and store.put("n", 9, 3)
assert dict(other.items()) == {"a/b c": {"x": [1, None, "é"]}, "n": 9}
del store["n"]
assert other["n"] is None and list(store.values()) == [{"x": [1, None, "é"]}]
try:
    store["k" * 512] = 1
    raise AssertionError("too long a key was taken")
except ValueError as error:
    assert "511" in str(error), error
assert KVStoreDict(sys.argv[1] + "/kvstore/").keys() == KVStoreDict(sys.argv[1] + "/").keys() == ["a/b c"]
for wrong in ["kvstore", "kvstore/k", "//", "?", "?x=1", "#k", "kvstore/#k", ":x"]:
    try:
        KVStoreDict(sys.argv[1] + "/" + wrong)
        raise AssertionError(wrong + " was taken")
    except ValueError as error:
        assert "HOST:PORT" in str(error), error
for wrong in ["localhost:4000", "ftp://localhost:4000", "http://", "http://:1", "http://a:x", "http://a:99999"]:
    try:
        KVStoreDict(wrong)
        raise AssertionError(wrong + " was taken")
    except ValueError as error:
        assert "HOST:PORT" in str(error), error
print("done")
