"""The clients that work during a rolling upgrade, and check each answer."""

from __future__ import annotations

import random
import threading
import time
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
        except (AssertionError, TimeoutError) as error:
            self.fault = f"{self.name}: {error}"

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
        refusals: list[Any] = []
        while time.monotonic() - begun < PATIENCE:
            address = self.random.choice(self.cluster.endpoints)
            try:
                status, answer = request(address, method, f"{path}?timeout_ms=1000", body, headers, timeout=2)
            except FAILURES:
                time.sleep(PAUSE)
                continue
            if status == 200:
                self.longest = max(self.longest, time.monotonic() - begun)
                return answer
            assert status in (503, 504), f"{method} {path} was answered with {status} {answer}"
            refusals.append(answer)
        raise TimeoutError(f"{method} {path} was not done within {PATIENCE} s; the last answers: {refusals[-3:]}")
