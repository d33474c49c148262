#!/usr/bin/env python3
"""Whatever a store held, it restores with the same flags.

Stores are filled partly or completely, up to each kind of limit and with several sizes of values.
Then they are restored by `kv restore` and from a snapshot. etcd's own store is swapped, too.
SIZES lists the sizes of the values.
"""

from __future__ import annotations

import base64
import itertools
import os
import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import common
from common import expect, same
from launcher import PROGRAMS, Cluster, request
from snapshots import OURS, Members

SIZES = [int(size) for size in os.environ.get("SIZES", "100 1024 2100 65536").split()]
QUOTA = f"--quota-backend-bytes={16 << 20}"
MEMORY = "--memory-max-mib=96"
# A tenth of the keys have this lease, so that keys with and without a lease alternate in time.
LEASE = 7


def encode(data: bytes) -> str:
    return base64.b64encode(data).decode()


def call(address: str, path: str, body: Any) -> tuple[int, Any]:
    return request(address, "POST", f"/v3/{path}", body, timeout=60)


def count_keys(address: str) -> int:
    status, answer = call(address, "kv/range", {"key": "AA==", "range_end": "AA==", "count_only": True})
    return int(answer.get("count", 0)) if status == 200 else -1


def fill(address: str, size: int, keys: int | None = None) -> int:
    """Writes about this many `keys`, or until the store refuses them. Returns their number."""
    call(address, "lease/grant", {"ID": LEASE, "TTL": 3600})
    per_request = max(1, min(128, (128 << 10) // size))
    requests = itertools.count() if keys is None else iter(range(keys // per_request))

    def write(seed: int) -> None:
        chance = random.Random(seed)
        for _ in requests:
            puts = [
                {
                    "key": encode(b"/things/%016x" % chance.getrandbits(64)),
                    "value": encode(b"v" * chance.randrange(size // 2, size * 3 // 2)),
                    "lease": LEASE if chance.randrange(10) == 0 else 0,
                }
                for _ in range(per_request)
            ]
            status, answer = call(address, "kv/txn", {"success": [{"request_put": put} for put in puts]})
            if status != 200:
                expect("space exceeded" in str(answer), f"a write ends with {answer}")
                return

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(write, range(4)))
    return count_keys(address)


def check_restored(j: Any, address: str, keys: int, is_full: bool) -> None:
    j.until("the end of the restore", lambda: count_keys(address) >= 0, 120)
    same(count_keys(address), keys, "the number of keys")
    path = "kv/deleterange" if is_full else "kv/put"
    same(call(address, path, {"key": "YQ=="})[0], 200, f"the status of {path}")


class Member(Members):
    def __init__(self, j: Any, limit: str) -> None:
        super().__init__(j, "m", 1)
        self.limit, self.address = limit, self.clients[0].removeprefix("http://")

    def command(self, program: Path, n: int) -> list[object]:
        others = [it for it in super().command(program, n) if not str(it).startswith(("--quota", "--memory"))]
        return [*others, self.limit]

    def serve(self, program: Path = OURS) -> None:
        self.start(program, 0)
        self.ready()


def restore_member(j: Any, limit: str, size: int, keys: int | None) -> int:
    member = Member(j, limit)
    member.serve()
    held = fill(member.address, size, keys)
    member("snapshot", "save", "full.db")
    member.stop()
    member.restore(0, "full.db")
    member.serve()
    check_restored(j, member.address, held, keys is None)
    member.remove()
    member.serve()
    j.run(PROGRAMS / "kv", f"--endpoint={member.clients[0]}", "restore", "full.db", seconds=300)
    check_restored(j, member.address, held, keys is None)
    member.remove()
    return held


def restore_node(j: Any, size: int, keys: int | None) -> int:
    held = 0
    for command in (["backup", "--force"], ["restore"]):
        cluster = Cluster(j, 1, {"store_max_mib": 16}).start()
        held = held or fill(cluster.endpoints[0], size, keys)
        cluster.kv(*command, "full.backup", seconds=300)
        check_restored(j, cluster.endpoints[0], held, keys is None)
        cluster.members[0].stop()
        shutil.rmtree(j.folder / cluster.members[0].data)
    return held


def swap(j: Any, size: int) -> int:
    member = Member(j, QUOTA)
    member.serve(member.tools / "etcd")
    held = fill(member.address, size)
    member("alarm", "disarm")
    member.stop()
    member.serve()
    check_restored(j, member.address, held, is_full=True)
    member.remove()
    return held


def full_stores(j: Any) -> str:
    for size in SIZES:
        held = {}
        for limit in (QUOTA, MEMORY, "store_max_mib"):
            for percent in (100, 95):
                j.step(f"values of about {size} B fill {percent} % of {limit}")
                keys = held[limit] * percent // 100 if limit in held else None
                restored = restore_member(j, limit, size, keys) if limit[0] == "-" else restore_node(j, size, keys)
                held.setdefault(limit, restored)
        in_etcd = swap(j, size)
        j.step(f"the quota holds {held[QUOTA]} such keys, and {in_etcd} in etcd")
    return f"full stores of {len(SIZES)} sizes of values are restored"


if __name__ == "__main__":
    common.main("full stores", full_stores, own_cluster=True)
