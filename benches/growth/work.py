"""Looks for elections during large snapshots, compactions, deletes and listings.

The nodes have the default timeouts. The goal is that the ballot of every voter stays the same.
Meanwhile a client writes 50 small values a second at the leader; the table has its longest wait
between two writes that succeeded. Work that changes keys lasts until a snapshot holds the change.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import functools
import json
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import common
from launcher import FAILURES, expect, same
from nodes import (
    SMALL_VALUE,
    TIMEOUT,
    TIMEOUT_S,
    Connection,
    Nodes,
    ask,
    print_head,
    print_row,
    small_key,
    started,
    verdict,
    write_backup,
)

WRITER_PAUSE_S = 0.02
# An election that the work has caused may begin up to one election timeout after it.
AFTERMATH_S = 1.0
LEASE = 7


class Writer(threading.Thread):
    """Writes until `has_ended` is set."""

    def __init__(self, address: str) -> None:
        super().__init__(daemon=True)
        self.connection, self.has_ended = Connection(address), threading.Event()
        self.longest_pause_s, self.failures = 0.0, 0

    def run(self) -> None:
        succeeded = time.monotonic()
        while not self.has_ended.wait(WRITER_PAUSE_S):
            try:
                self.connection.ask("PUT", f"/kvstore/writer?{TIMEOUT}", {"val": "v"})
                failed = False
            except FAILURES:
                failed = True
            now = time.monotonic()
            self.longest_pause_s = max(self.longest_pause_s, now - succeeded)
            self.failures += failed
            succeeded = succeeded if failed else now
        self.connection.close()


def observe(nodes: Nodes, name: str, work: Callable[[], object]) -> bool:
    """Prints the row of `work`, which may return a remark. Returns whether no election began."""
    leader = nodes.leader()
    before, writer, began = leader.status()["ballot"], Writer(leader.http), time.monotonic()
    writer.start()
    try:
        remark = work()
        seconds = time.monotonic() - began
        time.sleep(AFTERMATH_S)
    finally:
        writer.has_ended.set()
    writer.join()
    # Ballots only rise, so one look at the end sees every election. A learner promises none.
    others = sorted({node.status()["ballot"] for node in nodes.members[:3]} - {before})
    print_row(
        f"{name}: {remark}" if remark else name,
        f"{seconds:.1f} s",
        f"{writer.longest_pause_s * 1000:,.0f} ms",
        writer.failures,
        f"{before} to {', '.join(others)}" if others else "unchanged",
        verdict(not others),
    )
    return not others


def fill(nodes: Nodes, keys: int, lease: int = 0) -> None:
    write_backup(nodes.folder / "given", keys, lease=lease)
    nodes.kv_json("restore", "given")
    nodes.pass_slots("snapshot")


def snapshot(options: argparse.Namespace) -> Iterator[bool]:
    """A snapshot writes only what has changed, so none is taken until all keys are there."""
    value, name = "v" * options.value_bytes, f"snapshot of {options.snapshot_mib:,} MiB"
    keys, batch = (options.snapshot_mib << 20) // len(value), min(128, (1 << 20) // len(value))
    with started(snapshot_every=1 << 20) as nodes:
        with contextlib.closing(Connection(nodes.leader().http)) as connection:
            for first in range(0, keys, batch):
                numbers = range(first, min(keys, first + batch))
                puts = ",".join(f'{{"put":{{"key":"{small_key(n)}","val":"{value}"}}}}' for n in numbers)
                send = functools.partial(connection.ask, "POST", f"/txn?{TIMEOUT}", f'{{"success":[{puts}]}}'.encode())
                nodes.until("the keys are written", send)

        def write() -> None:
            ask(nodes.leader(), "PUT", "/config", {"snapshot_every": 256})
            nodes.pass_slots("snapshot")

        yield observe(nodes, f"{name}, written at once", write)
        away = nodes.follower()
        away.stop()
        nodes.pass_slots("snapshot")
        nodes.pass_slots("first")
        yield observe(nodes, f"{name}, to a node that was away", lambda: nodes.catch_up(away))
        new = nodes.add_learner()
        yield observe(nodes, f"{name}, to a new node", lambda: nodes.catch_up(new))
        same([nodes.count(away), nodes.count(new)], [keys, keys], "the transferred keys")


def write_revisions(nodes: Nodes, revisions: int, keys: int) -> None:
    """Each revision takes a request, so these are pipelined on many connections."""
    connections, depth = 250, 20
    leader, body = nodes.leader(), json.dumps({"val": SMALL_VALUE})
    rest = f"?{TIMEOUT} HTTP/1.1\r\nhost: {leader.http}\r\ncontent-length: {len(body)}\r\n\r\n{body}"
    host, port = leader.http.split(":")
    with contextlib.ExitStack() as stack:
        address = (host, int(port))
        sockets = [stack.enter_context(socket.create_connection(address, TIMEOUT_S)) for _ in range(connections)]
        sent = 0
        while (leader.status()["revision"] or 0) <= revisions:
            expect(sent <= 2 * revisions + connections * depth, "most of the writes have failed")
            for each in sockets:
                requests = (f"PUT /kvstore/{small_key(n % keys)}{rest}" for n in range(sent, sent + depth))
                each.sendall("".join(requests).encode())
                sent += depth
            for each in sockets:
                answers = b""
                while answers.count(b"HTTP/1.1 ") < depth:
                    part = each.recv(1 << 16)
                    expect(part, "the leader has closed a connection")
                    answers += part


def compaction(options: argparse.Namespace) -> Iterator[bool]:
    with started() as nodes:
        ask(nodes.leader(), "PUT", "/config", {"history_mib": 4096})
        write_revisions(nodes, options.revisions, options.keys)
        nodes.pass_slots("snapshot")
        before = nodes.leader().status()
        expect(before["compacted"] <= 1, "the store has compacted by itself")

        def compact() -> None:
            ask(nodes.leader(), "POST", "/compact", {"revision": before["revision"]})
            nodes.pass_slots("snapshot")

        yield observe(nodes, f"compaction of {options.revisions:,} revisions", compact)
        same(nodes.leader().status()["compacted"], before["revision"], "the compacted revision")


def delete_all(keys: int, name: str, lease: int, method: str, path: str, body: object = None) -> Iterator[bool]:
    with started() as nodes:
        fill(nodes, keys, lease)
        same(nodes.count(), keys, "the keys before the delete")

        def delete() -> None:
            ask(nodes.leader(), method, path, body)
            nodes.pass_slots("snapshot")

        yield observe(nodes, f"delete of {keys:,} keys, {name}", delete)
        same(nodes.count(), 0, "the keys after the delete")


def delete(options: argparse.Namespace) -> Iterator[bool]:
    return delete_all(options.keys, "by range", 0, "POST", "/txn", {"success": [{"delete": {"prefix": "key/"}}]})


def revoke(options: argparse.Namespace) -> Iterator[bool]:
    return delete_all(options.keys, "by their lease", LEASE, "DELETE", f"/leases/{LEASE}")


def listings(options: argparse.Namespace) -> Iterator[bool]:
    """All go to the leader. It may refuse some, since its memory for answers is limited."""
    etcdctl = common.etcd_programs(common.REFERENCE) / "etcdctl"
    # A shorter answer cannot have all keys.
    bytes_min = options.keys * len(small_key(0))

    def over_http(method: str, path: str, body: str | None, address: str) -> bool:
        with contextlib.closing(Connection(address)) as connection:
            try:
                connection.request(method, path, body)
                response = connection.getresponse()
                length = sum(map(len, iter(lambda: response.read(1 << 20), b"")))
            except FAILURES:
                return False
            return response.status == 200 and length >= bytes_min

    def over_grpc(address: str) -> bool:
        # Clients on other hosts would take no CPU from the nodes.
        command = ["nice", "-n19", etcdctl, f"--endpoints={address}", "get", "--prefix", "key/", "-w", "protobuf"]
        times = [f"--dial-timeout={TIMEOUT_S}s", f"--command-timeout={TIMEOUT_S}s"]
        done = subprocess.run([*command, *times], env=nodes.processes.env, capture_output=True)
        return done.returncode == 0 and len(done.stdout) >= bytes_min

    def at_once(listing: Callable[[str], bool]) -> str:
        with ThreadPoolExecutor(options.listings) as pool:
            answered = sum(pool.map(listing, [nodes.leader().http] * options.listings))
        expect(answered, "no listing was answered")
        return f"{answered} answered"

    keys = {"key": base64.b64encode(b"key/").decode(), "range_end": base64.b64encode(b"key0").decode()}
    ways: dict[str, Callable[[str], bool]] = {
        "`/range`": functools.partial(over_http, "GET", f"/range?prefix=key/&{TIMEOUT}", None),
        "`/kvstore/`": functools.partial(over_http, "GET", f"/kvstore/?prefix=key/&{TIMEOUT}", None),
        "the gateway": functools.partial(over_http, "POST", "/v3/kv/range", json.dumps(keys)),
        "gRPC": over_grpc,
    }
    # Calls of etcd's API cannot ask for more time than this option gives.
    with started(request_timeout_ms=TIMEOUT_S * 1000) as nodes:
        fill(nodes, options.keys)
        for way, listing in ways.items():
            name = f"{options.listings} listings of {options.keys:,} keys over {way}"
            yield observe(nodes, name, functools.partial(at_once, listing))


CASES = {case.__name__: case for case in (snapshot, compaction, delete, revoke, listings)}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES), help="the cases")
    parser.add_argument(
        "--snapshot-mib", type=int, default=2048, help="takes up to 6 times as much memory, and 10 times as much disk"
    )
    parser.add_argument("--value-bytes", type=int, default=16 << 10, help="of each key in the snapshot, up to 1 MiB")
    parser.add_argument("--revisions", type=int, default=1_000_000, help="that are compacted")
    parser.add_argument("--keys", type=int, default=100_000, help="that have the revisions, are deleted, or are listed")
    parser.add_argument("--listings", type=int, default=60, help="at once")


def run(options: argparse.Namespace) -> bool:
    print_head("work", "time", "longest pause of the writer", "its failed writes", "ballot", "goal")
    verdicts: list[bool] = []
    for case in options.only:
        try:
            verdicts.extend(CASES[case](options))
        except FAILURES as error:
            print_row(f"{case}: {error}", "", "", "", "", verdict(False))
            verdicts.append(False)
    return all(verdicts)
