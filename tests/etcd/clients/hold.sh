#!/bin/sh
# Holds a watch and a lease with etcdctl. libraries.py describes the input and output.
etcdctl=$1
export ETCDCTL_ENDPOINTS="$2"

"$etcdctl" watch key --write-out fields | grep --line-buffered '^"Version"' | sed -u 's/.* /event /' &
read -r ttl
"$etcdctl" lease keep-alive "$("$etcdctl" lease grant "$ttl" | cut -d ' ' -f 2)" | sed -u 's/.*TTL(\(.*\))/renewed \1/'
wait
