"""Clients that write to every node during a test, and check the cluster as its users would."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Sequence
from typing import Any

from launcher import FAILURES, PATIENCE, Processes, expect, request, same

# The pause of each client between two writes, which leaves processor time to the nodes.
PAUSE_S = 0.05
# Empty nodes that bootstrap a cluster have done so after this time, on a busy machine too.
BOOTSTRAP_S = 15
# The longest time without an acknowledged write, while one node at a time restarts.
OUTAGE_MAX_S = 5


def status(address: str) -> dict[str, Any]:
    code, answer = request(address, "GET", "/status", timeout=3)
    same(code, 200, f"the status of {address}")
    return dict(answer)


def until_quota_is(processes: Processes, address: str, mib: int) -> None:
    processes.until(f"the quota is {mib} MiB", lambda: status(address)["memory"]["quota_bytes"] == mib << 20, 60)


class Writers:
    """One client for each address. They write until the `with` block ends."""

    def __init__(self, processes: Processes, addresses: Sequence[str]) -> None:
        self.processes = processes
        self.addresses = addresses
        # The keys whose writes were acknowledged, and when.
        self.written: dict[str, float] = {}
        # The clusters of the nodes that have acknowledged a write.
        self.cluster_ids: set[str] = set()
        self.ends = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=[address]) for address in addresses]

    def __enter__(self) -> Writers:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.ends.set()
        for thread in self.threads:
            thread.join()

    def _write(self, address: str) -> None:
        for number in itertools.count():
            key = f"load-{address}-{number}"
            with contextlib.suppress(*FAILURES):
                if request(address, "PUT", f"/kvstore/{key}", {"val": key}, timeout=3)[0] == 200:
                    self.written[key] = time.monotonic()
                    self.cluster_ids.add(status(address)["cluster_id"])
            if self.ends.wait(PAUSE_S):
                return

    def count(self, address: str) -> int:
        return sum(key.startswith(f"load-{address}-") for key in list(self.written))

    def until_served(self, addresses: Sequence[str]) -> None:
        """Waits until each of these nodes has acknowledged further writes."""
        before = {address: self.count(address) for address in addresses}
        self.processes.until(
            f"{addresses} take writes", lambda: all(self.count(it) > before[it] + 3 for it in addresses), 120
        )

    def expect_no_writes(self) -> None:
        written = len(self.written)
        # Only time can show that nothing happens.
        time.sleep(BOOTSTRAP_S)
        same(len(self.written), written, "the number of acknowledged writes")

    def expect_no_outage(self, since: float) -> None:
        outage_s = self._longest_outage_s(since)
        expect(outage_s < OUTAGE_MAX_S * PATIENCE, f"no node took a write for {outage_s:.1f} s")

    def _longest_outage_s(self, since: float) -> float:
        times = sorted([since, *(at for at in list(self.written.values()) if at > since), time.monotonic()])
        return max(later - earlier for earlier, later in zip(times, times[1:]))

    def check(self, addresses: Sequence[str]) -> None:
        """These nodes have every acknowledged write, and only one cluster has ever taken writes."""
        self.until_served(addresses)
        same(len(self.cluster_ids), 1, "the number of clusters that have taken writes")
        for address in addresses:
            written = set(self.written)
            lost = written - keys(address)
            expect(not lost, f"{address} lacks {len(lost)} of {len(written)} acknowledged writes")


def keys(address: str) -> set[str]:
    found: set[str] = set()
    start = "load-"
    while True:
        code, page = request(address, "GET", f"/kvstore/?prefix=load-&start={start}&limit=1000")
        same(code, 200, f"a listing at {address}")
        names = set(page)
        if names <= found:
            return found
        found |= names
        start = max(names)
