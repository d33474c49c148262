"""The clients that work during an upgrade, and check each answer."""

from __future__ import annotations

import contextlib
import http.client
import json
import random
import threading
import time
from collections.abc import Generator
from typing import Any

from releases import FAILURES, Cluster, request

KEYS = 8
# A client pauses between its requests, so that the nodes are busy and their computer is not.
PAUSE = 0.002
# How long a request is repeated, in seconds.
PATIENCE = 30.0


class Client(threading.Thread):
    """Writes keys that nobody else writes, one after the other, and reads them again.

    A write is sent in a session or with an idempotency key until it is answered, so it must raise
    the version by exactly one.
    """

    def __init__(self, name: str, cluster: Cluster, seed: int, has_session: bool) -> None:
        super().__init__(name=name)
        self.cluster = cluster
        self.has_session = has_session
        self.random = random.Random(f"{seed} {name}")
        self.done = threading.Event()
        self.entries: dict[str, dict[str, Any]] = {}
        self.writes = 0
        self.longest = 0.0
        self.fault = ""

    def run(self) -> None:
        try:
            session = self.ask("POST", "/session")["session"]
            while not self.done.is_set():
                self.write(session)
                time.sleep(PAUSE)
            self.finish()
        except Exception as error:
            self.fault = f"{self.name}: {error!r}"

    def finish(self) -> None:
        """Checks what must hold after the last write."""

    def write(self, session: str) -> None:
        self.writes += 1
        key = f"{self.name}-{self.writes % KEYS}"
        val = f"{self.writes} " * self.random.choice([1, 1, 1, 1000])
        expected = {"key": key, "val": val, "ver": self.entries.get(key, {"ver": 0})["ver"] + 1}
        headers = {"paxos-session": session, "paxos-sequence": str(self.writes)}
        if not self.has_session:
            headers = {"idempotency-key": f"{self.name}-{self.writes}"}
        written = self.ask("PUT", f"/kvstore/{key}", {"val": val}, headers)
        assert written == expected, f"a write was answered with {written} in place of {expected}"
        self.entries[key] = written
        read = self.ask("GET", f"/kvstore/{key}")
        assert read == expected, f"a read was answered with {read} in place of {expected}"

    def ask(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Asks one node after the other until one has done it."""
        begun = time.monotonic()
        headers = {**self.cluster.headers, **(headers or {})}
        target = f"{path}{'&' if '?' in path else '?'}timeout_ms=1000"
        refusals: list[Any] = []
        while time.monotonic() - begun < PATIENCE:
            address = self.random.choice(self.cluster.endpoints)
            try:
                status, answer = request(address, method, target, body, headers, timeout=2)
            except FAILURES:
                time.sleep(PAUSE)
                continue
            if status == 200:
                self.longest = max(self.longest, time.monotonic() - begun)
                return answer
            assert status in (503, 504), f"{method} {path} was answered with {status} {answer}"
            refusals.append(answer)
        raise TimeoutError(f"{method} {path} was not done within {PATIENCE} s; the last answers: {refusals[-3:]}")


class RevisionsClient(Client):
    """Uses what feature level 2 has brought: transactions, leases, a watch and compactions.

    Each transaction raises a counter, and depends on the revision of the one before. One watch
    follows the counter from node to node, and must show each of these revisions once, in order.
    """

    def __init__(self, cluster: Cluster, seed: int) -> None:
        super().__init__("revisions", cluster, seed, has_session=False)
        self.revision = 0
        self.events = self.watch()

    def once(self, step: str, method: str, path: str, body: Any = None) -> Any:
        return self.ask(method, path, body, {"idempotency-key": f"{step}-{self.writes}"})

    def write(self, session: str) -> None:
        self.writes += 1
        # Every other lease is revoked, and the rest expire.
        is_revoked = self.writes % 2 == 0
        lease = self.once("grant", "POST", "/leases", {"ttl": 600 if is_revoked else 2})["lease"]
        leased = {"put": {"key": f"leased/{self.writes}", "val": "v", "lease": lease}}
        count = {"put": {"key": "counter", "val": str(self.writes)}}
        compare = {"key": "counter", "op": "=", "mod_revision": self.revision}
        # A short lease may expire while its client waits for a leader, which would fail the put.
        done = self.once("count", "POST", "/txn", {"compare": [compare], "success": [count, *[leased] * is_revoked]})
        assert done["succeeded"], f"the counter is not of revision {self.revision}: {done}"
        self.revision = done["revision"]
        event = next(self.events)
        assert (event["val"], event["mod_revision"]) == (str(self.writes), self.revision), f"{event} after {done}"
        if is_revoked:
            self.ask("PUT", f"/leases/{lease}")
            self.once("revoke", "DELETE", f"/leases/{lease}")
            assert self.ask("GET", f"/range?key=leased/{self.writes}")["count"] == 0, "a key outlives its lease"
        else:
            self.attach(leased)
        if self.writes % 16 == 0:
            self.once("compact", "POST", "/compact", {"revision": self.revision})

    def attach(self, put: Any) -> None:
        """Puts a key with a short lease. It is tried once, and the key must go in any case."""
        address = self.random.choice(self.cluster.endpoints)
        with contextlib.suppress(*FAILURES):
            request(address, "POST", "/txn?timeout_ms=1000", {"success": [put]}, self.cluster.headers, timeout=2)

    def finish(self) -> None:
        self.events.close()
        self.cluster.processes.until("all leases expire", lambda: not self.ask("GET", "/leases")["leases"])
        left = self.ask("GET", "/range?prefix=leased/")
        assert left["count"] == 0, f"keys outlive their leases: {left}"

    def watch(self) -> Generator[Any, None, None]:
        """Yields the events of the counter. It goes on at any node when a stream ends."""
        revision, heard = self.revision, time.monotonic()
        while True:
            connection = http.client.HTTPConnection(self.random.choice(self.cluster.endpoints), timeout=3)
            with contextlib.closing(connection), contextlib.suppress(*FAILURES):
                path = f"/watch?key=counter&revision={revision}&timeout_ms=1000"
                connection.request("GET", path, headers=self.cluster.headers)
                response = connection.getresponse()
                assert response.status in (200, 503, 504), f"{path} was answered with {response.read()!r}"
                while response.status == 200 and (line := response.readline()).endswith(b"\n"):
                    told = json.loads(line)
                    for event in told.get("events", []):
                        yield event
                        heard = time.monotonic()
                    revision = told.get("next", revision)
                    # The caller asks for an event only after it has written the next one.
                    assert revision <= self.revision, f"the watch has skipped revision {self.revision}: {told}"
            assert time.monotonic() - heard < PATIENCE, f"the watch does not show revision {self.revision}"
            time.sleep(PAUSE)
