import ssl
import sys

import paxos_kv

endpoint, ca, certificate, key = sys.argv[1:]
context = ssl.create_default_context(cafile=ca)
context.load_cert_chain(certificate, key)
try:
    paxos_kv.KVStoreDict(endpoint, timeout=0.3, context=context).put("k", "v", 1)
except Exception as error:
    print(type(error).__name__)
