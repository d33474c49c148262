import sys

from paxos_kv import KVStoreDict, OutcomeUnknown

good, *pairs = sys.argv[1:]


def of(function, *arguments):
    try:
        return function(*arguments)
    except (OutcomeUnknown, ValueError, TimeoutError) as error:
        assert str(error), repr(error)
        return type(error).__name__


expected = {
    "unknown": ((1, 1), "OutcomeUnknown", "TimeoutError"),
    "not done": ((1, 1), True, "TimeoutError"),
    "mistake": ("ValueError", "ValueError", "ValueError"),
    "no node": ((1, 1), "OutcomeUnknown", "ValueError"),
}
for outcome, bad in zip(pairs[::2], pairs[1::2]):
    store = KVStoreDict(bad, good)
    found = of(store.entry, "k"), of(KVStoreDict(bad, good).put, "k", 1, 1)
    assert outcome == "mistake" or store.put("k", 1, 1), "the node that answered last is asked first"
    timeout = 0.1 if expected[outcome][2] == "TimeoutError" else 10.0
    alone = of(KVStoreDict(bad, timeout=timeout).entry, "k")
    assert (*found, alone) == expected[outcome], (outcome, bad, found, alone)
print("done")
