#!/usr/bin/env python3
"""Runs the tests of etcd's `tests/integration`, each on new clusters of `paxos-etcd`.

etcd starts its servers inside the test. own_tests/cluster.go starts processes instead, and tests
that need more than it offers don't compile, and are left out. All others must pass but those in
own_tests/integration.txt. The exit status is 0 (right), 1 (wrong) or 2 (could not be tried).
tests/launcher.py has further options.
"""

import re
import shutil
from pathlib import Path

import own_tests

PACKAGES = {
    "server": "integration",
    "client": "integration/clientv3",
    "lease": "integration/clientv3/lease",
    "recipes": "integration/clientv3/experimental/recipes",
    "naming": "integration/clientv3/naming",
    "concurrency": "integration/clientv3/concurrency",
    "connectivity": "integration/clientv3/connectivity",
}
# The other files of the top package start servers inside the test, or test their insides.
KEPT = (
    r"bridge|cluster_direct|util_test"
    r"|v3_?(alarm|auth|election|grpc|health|kv|leadership|lease|stm|watch|election_grpc|lock_grpc)_test"
)
# They start a server inside the test, or look for goroutines that the test has left.
DROPPED = ("clientv3/**/main_test.go", "clientv3/concurrency/example*")
ADDED = {"cluster.go": "cluster.go", "endpoints.go": "clientv3/concurrency/endpoints_test.go"}


def prepare(tests: Path) -> None:
    top = tests / "integration"
    dropped = [file for file in top.glob("*.go") if not re.fullmatch(KEPT, file.stem)]
    for file in dropped + [file for pattern in DROPPED for file in top.glob(pattern)]:
        file.unlink()
    for name, target in ADDED.items():
        shutil.copy(own_tests.FILES / name, top / target)


SOURCES = (Path(__file__), *(own_tests.FILES / name for name in ADDED))
SUITE = own_tests.Suite("integration", PACKAGES, prepare, SOURCES, tests=295, limit_s=180, jobs=3)

if __name__ == "__main__":
    own_tests.main(SUITE, __doc__)
