#!/usr/bin/env python3
"""Members without a memory flag hold a large store on a small host, through its whole life.

HOST_MIB is the memory that each member is told its host has. DATA_MIB is the size of the keys and
values, and VALUE_BYTES that of one value. No member may ever use more than nine tenths of its host.
"""

from __future__ import annotations

import base64
import os
import re
from pathlib import Path
from threading import Thread
from typing import Any

import common
from common import expect, same
from launcher import request
from snapshots import OURS, Members

HOST_MIB = int(os.environ.get("HOST_MIB", "2048"))
DATA_MIB = int(os.environ.get("DATA_MIB", "300"))
VALUE_BYTES = int(os.environ.get("VALUE_BYTES", "256"))
KEY_BYTES = 48
KEYS = (DATA_MIB << 20) // (KEY_BYTES + VALUE_BYTES)
ALL = {"key": "AA==", "range_end": "AA=="}
ON_SMALL_HOST = ["unshare", "-rm", "sh", "-c", 'mount --bind meminfo /proc/meminfo && exec "$@"', "sh"]


class SmallMembers(Members):
    def command(self, program: Path, n: int) -> list[object]:
        words = super().command(program, n)
        return [*ON_SMALL_HOST, *(it for it in words if not str(it).startswith(("--quota", "--memory")))]

    def ask(self, n: int, path: str, body: Any = None) -> Any:
        """Repeats a request that has timed out. Any refusal is wrong."""
        for _ in range(100):
            at = self.clients[n].removeprefix("http://")
            status, answer = request(at, "POST" if body else "GET", path, body, timeout=300)
            if status not in (503, 504):
                break
            self.ready()
        expect(status == 200, f"{path}: {answer}")
        return answer

    def fill(self) -> None:
        value, batch = base64.b64encode(os.urandom(VALUE_BYTES)).decode(), min(128, (1 << 19) // VALUE_BYTES + 1)
        for first in range(0, KEYS, batch):
            keys = (base64.b64encode(b"%0*d" % (KEY_BYTES, it)) for it in range(first, min(KEYS, first + batch)))
            puts = [{"request_put": {"key": key.decode(), "value": value}} for key in keys]
            self.ask(0, "/v3/kv/txn", {"success": puts})

    def used_mib(self) -> int:
        return max(int(self.ask(n, "/status")["memory"]["used_bytes"]) for n in self.processes) >> 20

    def check(self, what: str, keys: int = KEYS) -> None:
        self.ready()
        for n in self.processes:
            same(int(self.ask(n, "/v3/kv/range", {**ALL, "count_only": True}).get("count", 0)), keys, "the keys")
        peak, counted = max(self.peaks.values()), self.ask(0, "/status")["memory"]["data_bytes"] >> 20
        self.j.step(f"{what}: {counted} MiB counted, {self.used_mib()} MiB used, {peak} MiB at the peak")
        expect(0 < peak <= HOST_MIB * 0.9, "a member does not fit its host")
        self.peaks.clear()


def travel(j: Any) -> str:
    (j.folder / "meminfo").write_text(re.sub(r"\d+", str(HOST_MIB << 10), Path("/proc/meminfo").read_text(), count=1))
    common.setup(*ON_SMALL_HOST, "true", cwd=j.folder)
    three, one = SmallMembers(j, "written", 3), SmallMembers(j, "restored", 1)
    for members in three, one:
        Thread(target=members.measure_memory, daemon=True).start()
    j.step(f"{KEYS} keys are written")
    three.start(OURS, 0, 1, 2)
    three.ready()
    three.fill()
    three.check("written")
    # The member then holds two states that have no value in common.
    j.stop(three.processes.pop(2))
    three.fill()
    three.start(OURS, 2)
    three.check("rewritten, and sent to a member that was down")
    three("snapshot", "save", "saved.db")
    three.check("saved")
    three.remove()

    one.restore(0, "saved.db")
    one.start(OURS, 0)
    one.check("restored")
    one.stop()
    one.start(OURS, 0)
    one.check("restarted")
    one.ask(0, "/v3/kv/deleterange", ALL)
    revision = one.ask(0, "/v3/kv/put", {"key": "YQ=="})["header"]["revision"]
    one.ask(0, "/v3/kv/compaction", {"revision": revision})
    j.until("the memory comes back", lambda: one.used_mib() < 32 + DATA_MIB / 4, 300)
    one.check("deleted and compacted", keys=1)
    return f"{DATA_MIB} MiB on hosts of {HOST_MIB} MiB"


if __name__ == "__main__":
    common.main("small hosts", travel, own_cluster=True)
