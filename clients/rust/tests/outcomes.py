import sys

import paxos_kv

session = paxos_kv.Session(sys.argv[1], timeout=2)
for call in (lambda: session.put("k", "v", 1), session.retry):
    try:
        call()
    except Exception as error:
        print(type(error).__name__)
