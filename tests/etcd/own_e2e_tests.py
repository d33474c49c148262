#!/usr/bin/env python3
"""Runs the tests of etcd's `tests/e2e` with `paxos-etcd` under the name `etcd`.

They start it with flags, and use it through etcdctl, etcdutl, curl and etcd's Go client. All must
pass but those in own_tests/e2e.txt. The exit status is 0 (right), 1 (wrong) or 2 (could not be
tried). tests/launcher.py has further options.
"""

import own_tests

SUITE = own_tests.Suite(
    "e2e",
    {"e2e": "e2e"},
    prepare=lambda _: None,
    sources=(),
    tests=313,
    limit_s=180,
    jobs=4,
    alone=("TestWatchDelay*",),
)

if __name__ == "__main__":
    own_tests.main(SUITE, __doc__)
