#!/usr/bin/env python3
"""Counts the round trips of each call of etcd's API, with 300 ms between three members, beside etcd.

A call may take two round trips more than on etcd. With syncs of 100 ms, it must end within the 5 s
that etcdctl waits. Each call is timed once, on an idle cluster, so a count includes CPU time.
It needs root, and exits with 0 (right), 1 (wrong) or 2 (could not be tried).
"""

from __future__ import annotations

import argparse
import asyncio
import importlib
import itertools
import multiprocessing
import os
import queue
import re
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, NamedTuple

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("", "links")]

import common
from client import Failed, Message, decode, encode
from cluster import CLIENT_PORT, PEER_PORT, Cluster, Setup
from hosts import Hosts, build_shaper, client_ip, peer_ip
from launcher import FAILURES, ROOT, Processes, Untried, Wrong, expect, same

ROUND_TRIP_S, SYNC_MS, DEADLINE_S, EXTRA_MAX = 0.3, 100, 5, 2
# Row of the table -> the round trips that it may take instead, and the reason.
EXCEPTIONS = dict.fromkeys(
    ["MemberAdd, learner", "MemberAdd, voter", "MemberRemove, running voter", "MemberRemove, never started"],
    (10, "it returns only when a quorum of the new members has the whole log"),
)

LEADER, FOLLOWER = 0, 1
PLACES = {FOLLOWER: "follower", LEADER: "leader"}
SOURCE = (ROOT / "src/api/etcd/methods.rs").read_text()
PATHS = {path.rpartition("/")[2]: path for path in re.findall(r'^\s*"(/\S+)"\s+\[', SOURCE, re.MULTILINE)}
SERVICE_OF = {method: re.split("[./]", path)[-2] for method, path in PATHS.items()}
# These refusals end once the members have been connected for a while.
TOO_EARLY = "unhealthy cluster|in sync with leader|not enough started members"
ROOT_LOGIN = {1: b"root", 2: b"secret"}


class Caller:
    """Calls one member. A row is a method, perhaps with a remark after a comma."""

    def __init__(self, cluster: Cluster, node: int, is_etcd: bool) -> None:
        self.is_etcd = is_etcd
        self.cluster, self.node, self.grpc = cluster, node, importlib.import_module("grpc")
        target = f"ipv4:{client_ip(node)}:{CLIENT_PORT}"
        self.channel = self.grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)])
        self.metadata: list[tuple[str, str]] = []
        self.seconds: dict[str, float] = {}
        self.members: list[int] = []

    def open(self, row: str, requests: Any) -> Any:
        method = self.channel.stream_stream(PATHS[row.partition(",")[0]], encode, decode)
        return method(iter(requests), timeout=30, metadata=self.metadata)

    def untimed(self, row: str, request: Message) -> Message:
        answers: list[Message] = list(self.open(row, [request]))
        return answers[0]

    def time(self, row: str, call: Callable[[], Message]) -> Message:
        deadline = time.monotonic() + 60
        while True:
            # The messages of the previous call leave the links.
            time.sleep(ROUND_TRIP_S)
            began = time.monotonic()
            try:
                answer = call()
            except self.grpc.RpcError as error:
                if re.search(TOO_EARLY, error.details()) and began < deadline:
                    continue
                self.seconds[row] = inf
                raise Wrong(f"{row}: {error.details()}") from None
            self.seconds[row] = time.monotonic() - began
            return answer

    def __call__(self, row: str, request: Message) -> Message:
        return self.time(row, partial(self.untimed, row, request))

    def add_root(self) -> None:
        self.untimed("UserAdd", ROOT_LOGIN)
        self.untimed("RoleAdd", {1: b"root"})
        self.untimed("UserGrantRole", {1: b"root", 2: b"root"})

    def enable_users(self) -> None:
        self("AuthEnable", {})
        self.metadata = [("token", self("Authenticate", ROOT_LOGIN)[2].decode())]


def kv(call: Caller) -> None:
    put, key = {1: b"key", 2: b"value"}, {1: b"key"}
    revision = decode(call("Put", put)[1])[3]
    call("Range", key)
    call("Range, serializable", {**key, 7: True})
    # The reference is etcd 3.5, which lacks this call.
    if not call.is_etcd:
        call("RangeStream", key)
    call("Txn, reading", {2: encode({1: encode(key)})})
    call("Txn, writing", {1: encode({3: b"key", 4: 1}), 2: encode({2: encode(put)})})
    call("DeleteRange", key)
    call("Compact", {1: revision})
    call("Compact, physical", {1: revision + 1, 2: True})


def watch(call: Caller) -> None:
    requests: queue.SimpleQueue[Message | None] = queue.SimpleQueue()
    create = {1: encode({1: b"key"})}
    answers: Any = None

    def ask(*batch: Message) -> Any:
        nonlocal answers
        answers = answers or call.open("Watch", iter(requests.get, None))
        for request in batch:
            requests.put(request)
        return [next(answers) for _ in batch][-1]

    created = call.time("Watch, create", lambda: ask(create))
    expect(created.get(3) and not created.get(4), f"no watch is created: {created}")
    call.time("Watch, create 10 more", lambda: ask(*[create] * 10))
    # etcd reports no progress until the store has reached the first revision of each watch.
    call.untimed("Put", {1: b"other"})
    call.time("Watch, progress", lambda: ask({3: b""}))
    expect(call.time("Watch, cancel", lambda: ask({2: encode({1: created.get(2, 0)})})).get(4), "no watch is canceled")
    answers.cancel()
    requests.put(None)


def lease(call: Caller) -> None:
    granted = call("LeaseGrant", {1: 600})[2]
    call("Put, with a lease", {1: b"leased", 3: granted})
    same(call("LeaseKeepAlive", {1: granted}).get(3), 600, "the TTL")
    call("LeaseTimeToLive", {1: granted, 2: True})
    call("LeaseLeases", {})
    call("LeaseRevoke", {1: granted})


def lock(call: Caller) -> None:
    key = call("Lock, uncontended", {1: b"lock", 2: call.untimed("LeaseGrant", {1: 600})[2]})[2]
    call("Unlock", {1: key})


def election(call: Caller) -> None:
    name = {1: b"election"}
    leader = call("Campaign, uncontended", {**name, 2: call.untimed("LeaseGrant", {1: 600})[2], 3: b"a"})[2]
    call("Proclaim", {1: leader, 2: b"b"})
    call("Leader", name)
    call.time("Observe, first answer", lambda: next(call.open("Observe", [name])))
    call("Resign", {1: leader})


def health(call: Caller) -> None:
    call("Check", {})


def auth(call: Caller) -> None:
    user, role = {1: b"user"}, {1: b"role"}
    call("AuthStatus", {})
    call("UserAdd", {**user, 2: b"first"})
    call("UserChangePassword", {**user, 2: b"second"})
    call("RoleAdd", role)
    call("RoleGrantPermission", {**role, 2: encode({1: 2, 2: b"key"})})
    call("UserGrantRole", {**user, 2: b"role"})
    call("UserGet", user)
    call("UserList", {})
    call("RoleGet", role)
    call("RoleList", {})
    call("UserRevokeRole", {**user, 2: b"role"})
    call("RoleRevokePermission", {**role, 2: b"key"})
    call("RoleDelete", role)
    call("UserDelete", user)
    if call.metadata:
        call("AuthDisable", {})
        call.metadata = []
        call.enable_users()


def members(call: Caller) -> None:
    urls, hosts = [f"http://{peer_ip(host)}:{PEER_PORT}" for host in range(5)], call.cluster.hosts
    call("MemberList", {})
    call("MemberList, linearizable", {1: True})
    learner = decode(call("MemberAdd, learner", {1: urls[3].encode(), 2: True})[2])[1]
    client_url = f"http://{peer_ip(3)}:{CLIENT_PORT}"
    process = hosts.start(
        3, call.cluster.setup.binaries[0], "--name=n3", "--data-dir=data3", "--initial-cluster-state=existing",
        f"--listen-client-urls={client_url}", f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={urls[3]}", f"--initial-advertise-peer-urls={urls[3]}",
        "--initial-cluster=" + ",".join(f"n{host}={urls[host]}" for host in range(4)),
    )

    def has_started() -> bool:
        # `decode` would keep only the last member.
        return client_url.encode() in call.channel.unary_unary(PATHS["MemberList"])(b"", 30, call.metadata)

    hosts.processes.until("the learner has started", has_started, 60, [process])
    call("MemberPromote", {1: learner})
    call("MemberRemove, running voter", {1: learner})
    voter = decode(call("MemberAdd, voter", {1: urls[4].encode()})[2])[1]
    call("MemberUpdate", {1: voter, 2: f"http://{peer_ip(4)}:{PEER_PORT + 1}".encode()})
    call("MemberRemove, never started", {1: voter})


def maintenance(call: Caller) -> None:
    for row in "Status", "Hash", "HashKV", "Defragment", "Snapshot", "Alarm, list":
        call(row, {})
    call("Alarm, disarm", {1: 2, 2: call.members[call.node], 3: 1})
    # etcd's followers refuse this call.
    if call.node == LEADER:
        call("MoveLeader", {1: call.members[FOLLOWER]})


# Maintenance is last, since it moves the leader.
SERVICES = {
    "KV": kv, "Watch": watch, "Lease": lease, "Lock": lock, "Election": election, "Health": health, "Auth": auth,
    "Cluster": members, "Maintenance": maintenance,
}


class Run(NamedTuple):
    store: str
    sync_ms: int
    node: int
    has_users: bool

    def __str__(self) -> str:
        return f"{self.store}, {PLACES[self.node]}" + f", syncs of {self.sync_ms} ms" * bool(self.sync_ms)


class Result(NamedTuple):
    seconds: dict[str, float]
    errors: list[str]


async def bootstrap(cluster: Cluster) -> list[int]:
    await cluster.bootstrap()
    return [(await client.status()).member for client in cluster.at]


def measure(binaries: dict[str, Path], shaper: Path, folder: str, services: list[str], run: Run) -> Result:
    """Starts a cluster, and times the calls at one member. It needs a process of its own."""
    tempfile.tempdir, errors = folder, []
    with Processes() as processes:
        processes.pause_s = 0.1
        processes.env["ETCD_BCRYPT_COST"] = "4"
        hosts = Hosts(processes, shaper, 5)
        cluster = Cluster(hosts, Setup([binaries[run.store]] * 3, "tcp"), None)
        call = Caller(cluster, run.node, is_etcd=run.store == "etcd")
        call.members = asyncio.run(bootstrap(cluster))
        if run.has_users:
            call.add_root()
            call.enable_users()
        hosts.set_links(1000 * ROUND_TRIP_S)
        hosts.set_disks(run.sync_ms)
        # The members and TCP adapt to the distance.
        for _ in range(8):
            call.untimed("Put", {1: b"other"})
        call.seconds.clear()
        for service in services:
            try:
                same(call.untimed("Status", {}).get(4), call.members[LEADER], f"the leader before {service}")
                SERVICES[service](call)
            except (Wrong, call.grpc.RpcError) as error:
                errors.append(f"{run}{', with users' * run.has_users}: {error}")
        cluster.expect_alive()
        return Result(call.seconds, errors)


def cell(run: Run, row: str, results: dict[Run, Result]) -> str:
    """The figure without users, and that with users if it differs by half a round trip."""
    both = (results[run._replace(has_users=it)].seconds for it in (False, True))
    times = [seconds[row] for seconds in both if row in seconds]
    texts = ["failed" if it == inf else f"{it:.1f} s" if run.sync_ms else f"{it / ROUND_TRIP_S:.1f}" for it in times]
    if not times:
        return "-"
    return f"{texts[0]} ({texts[1]})" if max(times) - min(times) > ROUND_TRIP_S / 2 else texts[0]


def report(results: dict[Run, Result], services: set[str]) -> list[str]:
    """Prints the table, and returns what is wrong."""
    rows = dict.fromkeys(row for run in reversed(results) for row in results[run].seconds)
    columns = [run for run in results if not run.has_users]
    print(f"| round trips (with users) | {' | '.join(map(str, columns))} |\n|---{'|---' * len(columns)}|")
    for row in rows:
        print(f"| {row} | {' | '.join(cell(run, row, results) for run in columns)} |")
    print()
    for row, (most, reason) in EXCEPTIONS.items():
        print(f"{row} may take {most} round trips: {reason}")

    wrong = [error for result in results.values() for error in result.errors]
    measured = {row.partition(",")[0] for row in rows}
    wrong += [f"{it} is not measured" for it in PATHS if SERVICE_OF[it] in services and it not in measured]
    for row, run in itertools.product(rows, results):
        seconds, reference = results[run].seconds.get(row, inf), results.get(run._replace(store="etcd"))
        if run.store == "etcd" or seconds == inf:
            continue
        what = f"{run}{', with users' * run.has_users}: {row} takes"
        if seconds > DEADLINE_S:
            wrong.append(f"{what} {seconds:.1f} s")
        elif reference:
            limit = round(reference.seconds.get(row, inf) / ROUND_TRIP_S, 0) + EXTRA_MAX
            limit = EXCEPTIONS[row][0] if row in EXCEPTIONS else limit
            if (count := round(seconds / ROUND_TRIP_S)) > limit:
                wrong.append(f"{what} {count} round trips; the limit is {limit:.0f}")
    return wrong


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("bin", type=Path, metavar="BINDIR", help="the directory of paxos-etcd")
    add("calls", nargs="*", help=f"{', '.join(SERVICES)}; a method selects its whole service [default: all]")
    add("--without-etcd", action="store_true", help=f"measure only this store, and check only the {DEADLINE_S} s")
    options = parser.parse_intermixed_args()
    if unknown := set(options.calls) - {*SERVICES, *PATHS}:
        parser.error(f"no such calls: {sorted(unknown)}")
    same(set(SERVICE_OF.values()) ^ set(SERVICES), set(), "services that only methods.rs or only this script has")
    selected = {SERVICE_OF.get(it, it) for it in options.calls or SERVICES}
    services = [it for it in SERVICES if it in selected]
    binaries = {"ours": options.bin.resolve() / "paxos-etcd"}
    if not binaries["ours"].is_file():
        raise Untried(f"{binaries['ours']} is missing")
    if not options.without_etcd:
        binaries["etcd"] = common.etcd_programs(common.REFERENCE) / "etcd"
    sys.path += map(str, common.venv("grpcio-1.74.0", "grpcio==1.74.0").glob("lib/*/site-packages"))
    os.environ.update(GRPC_VERBOSITY="NONE", GRPC_ENABLE_FORK_SUPPORT="0")

    columns = [(store, 0, node) for node in PLACES for store in binaries] + [("ours", SYNC_MS, it) for it in PLACES]
    runs = [Run(*column, has_users) for column in columns for has_users in (False, True)]
    with Processes() as processes, tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        job = partial(measure, binaries, build_shaper(processes.folder), folder, services)
        with multiprocessing.get_context("spawn").Pool(len(runs), maxtasksperchild=1) as pool:
            wrong = report(dict(zip(runs, pool.map(job, runs, chunksize=1))), selected)
    print(*wrong, sep="\n")
    expect(not wrong, f"{len(wrong)} checks failed")
    print("RIGHT round trips")


if __name__ == "__main__":
    try:
        main()
    except (Untried, Failed, *FAILURES) as error:
        print(f"{'NOT TRIED' if isinstance(error, Untried) else 'WRONG'} round trips: {error}")
        sys.exit(2 if isinstance(error, Untried) else 1)
