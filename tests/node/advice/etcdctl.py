#!/usr/bin/env python3
"""Stands in for `etcdctl --endpoints URL member list|add|remove`, unless etcd's own is on the PATH."""

import json
import sys
from http.client import HTTPConnection

_, flag, url, noun, verb, *rest = sys.argv
assert (flag, noun) == ("--endpoints", "member") and url.startswith("http://127.0.0.1:")
body = {}
if verb == "add":
    assert rest[1] == "--peer-urls"
    body = {"peerURLs": rest[2].split(",")}
elif verb == "remove":
    body = {"ID": int(rest[0], 16)}
connection = HTTPConnection(url.removeprefix("http://"))
connection.request("POST", f"/v3/cluster/member/{verb}", json.dumps(body))
answer = json.load(connection.getresponse())
assert "header" in answer, answer
if verb == "list":
    for it in answer["members"]:
        print(f"{int(it['ID']):x}, started, {it.get('name', '')}, {it['peerURLs'][0]}, , false")
elif verb == "add":
    members = ",".join(f"{it.get('name') or rest[0]}={it['peerURLs'][0]}" for it in answer["members"])
    print(f'ETCD_INITIAL_CLUSTER="{members}"\nETCD_INITIAL_CLUSTER_STATE="existing"')
