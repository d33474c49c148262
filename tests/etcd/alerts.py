#!/usr/bin/env python3
"""Alerts on etcd's metrics fire for the faults of real nodes, and only then.

The rules below ask what those of etcd's mixin ask, with the same metrics, windows and thresholds.
promtool evaluates them on scrapes of `paxos-etcd`, of which each counts as one minute.
"""

import base64
import contextlib
import json
import shutil
import signal
import struct

import common
from common import expect
from launcher import FAILURES, PROGRAMS, ROOT, request

SCRAPES = 18


def p99(name):
    return f"histogram_quantile(0.99, rate({name}_bucket[5m]))"


# The name of an alert -> its condition, and for how long that must hold.
RULES = {
    "NoLeader": ("etcd_server_has_leader == 0", "1m"),
    "MembersDown": ("sum by (To) (rate(etcd_network_peer_sent_failures_total[10m])) > 0.01", "5m"),
    "SlowSyncs": (p99("etcd_disk_wal_fsync_duration_seconds") + " > 0.5", "10m"),
    "SlowPeers": (p99("etcd_network_peer_round_trip_time_seconds") + " > 0.15", "10m"),
    "FailedProposals": ("rate(etcd_server_proposals_failed_total[15m]) > 5", "15m"),
    "LeaderChanges": ("increase(etcd_server_leader_changes_seen_total[15m]) >= 4", "5m"),
    "LowSpace": ("etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.95", "10m"),
    "Fragmented": ("etcd_mvcc_db_total_size_in_use_in_bytes / etcd_mvcc_db_total_size_in_bytes < 0.5", "10m"),
}
# The further metrics of the mixin's alerts and dashboard.
SHOWN = """etcd_disk_backend_commit_duration_seconds_bucket etcd_network_client_grpc_received_bytes_total
    etcd_network_client_grpc_sent_bytes_total etcd_network_peer_received_bytes_total etcd_network_peer_sent_bytes_total
    etcd_server_is_leader etcd_server_proposals_applied_total etcd_server_proposals_committed_total
    etcd_server_proposals_pending grpc_server_handled_total grpc_server_handling_seconds_bucket
    grpc_server_started_total process_resident_memory_bytes"""


def promtool():
    def install(folder):
        common.debian_unpack(folder, "trixie", ["promtool"])

    return shutil.which("promtool") or common.cached("promtool", install) / "usr/bin/promtool"


class Members:
    def __init__(self, j):
        self.j, self.promtool = j, promtool()
        j.run("cc", "-shared", "-fPIC", "-o", "shim.so", ROOT / "tests/harness/src/faults/shim.c", "-ldl")
        peers, self.clients, self.metrics = ([f"127.0.0.1:{j.port()}" for _ in range(3)] for _ in range(3))
        self.processes = []
        for n in range(3):
            (j.folder / f"m{n}.shim").write_bytes(bytes(4096))
            self.processes.append(j.start(
                f"m{n}", PROGRAMS / "paxos-etcd", f"--name=m{n}", "--quota-backend-bytes=16777216",
                "--initial-cluster=" + ",".join(f"m{n}=http://{peer}" for n, peer in enumerate(peers)),
                f"--listen-peer-urls=http://{peers[n]}", f"--listen-client-urls=http://{self.clients[n]}",
                f"--listen-metrics-urls=http://{self.metrics[n]}",
                env={"LD_PRELOAD": "./shim.so", "PAXOS_FAULTS_SHIM": f"m{n}.shim"}))
        for at in self.metrics:
            j.until("ready", lambda at=at: request(at, "GET", "/readyz")[0] == 200, alive=self.processes)

    def put(self, key="k", size=3):
        key, value = (base64.b64encode(it).decode() for it in (key.encode(), bytes(size)))
        return request(self.clients[0], "POST", "/v3/kv/put", {"key": key, "value": value})

    def scrape(self, n):
        lines = request(self.metrics[n], "GET", "/metrics")[1].splitlines()
        return dict(line.rsplit(" ", 1) for line in lines if line.startswith(("etcd_", "grpc_", "process_")))

    def delay_disk(self, n, microseconds):
        with open(self.j.folder / f"m{n}.shim", "r+b") as shared:
            shared.write(struct.pack("I", microseconds))

    def expect_alerts(self, wanted, between, either=()):
        """Scrapes, with a call of `between` before each round. No other alert may fire but those of `either`."""
        series = {}
        for minute in range(SCRAPES):
            between()
            for n in range(3):
                with contextlib.suppress(*FAILURES):
                    for name, value in self.scrape(n).items():
                        name, _, labels = name.rstrip("}").partition("{")
                        series.setdefault(f'{name}{{instance="m{n}",{labels}}}', ["_"] * SCRAPES)[minute] = value
        rules = [{"alert": name, "expr": it, "for": time} for name, (it, time) in RULES.items() if name not in either]
        test = {
            "interval": "1m",
            "input_series": [{"series": name, "values": " ".join(values)} for name, values in series.items()],
            "promql_expr_test": [{
                "expr": 'group by (alertname) (ALERTS{alertstate="firing"})', "eval_time": f"{SCRAPES - 1}m",
                "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in wanted],
            }],
        }
        (self.j.folder / "rules.yml").write_text(json.dumps({"groups": [{"name": "etcd", "rules": rules}]}))
        (self.j.folder / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
        self.j.run(self.promtool, "test", "rules", "test.yml")


def travel(j):
    members = Members(j)
    j.step("healthy nodes raise no alert")
    members.expect_alerts([], members.put)

    j.step("a slow disk")
    members.delay_disk(2, 600_000)

    def one_more_sync():
        syncs = "etcd_disk_wal_fsync_duration_seconds_count"
        before = members.scrape(2)[syncs]
        members.put()
        j.until("the slow node syncs", lambda: members.scrape(2)[syncs] != before)

    members.expect_alerts(["SlowSyncs"], one_more_sync, either=["SlowPeers"])
    members.delay_disk(2, 0)

    j.step("a full store")
    refusal = next((it for it in (members.put(f"k{n}", 100_000) for n in range(2000)) if it[0] != 200), None)
    expect(refusal and "database space exceeded" in refusal[1]["error"], f"the store refuses values: {refusal}")
    members.expect_alerts(["LowSpace"], lambda: members.put("more", 100_000))
    names = {name.partition("{")[0] for name in members.scrape(0)}
    expect(names >= set(SHOWN.split()), f"missing metrics: {set(SHOWN.split()) - names}")

    j.step("a lost leader, and no majority for another")
    for process in members.processes[1:]:
        j.stop(process, signal.SIGKILL)
    j.until("the last node knows no leader", lambda: members.scrape(0)["etcd_server_has_leader"] == "0")

    def one_more_failure():
        def failures():
            return {name: value for name, value in members.scrape(0).items() if "peer_sent_failures" in name}

        before = failures()
        j.until("a peer is called in vain", lambda: failures() != before)

    members.expect_alerts(["NoLeader", "MembersDown"], one_more_failure, either=["LowSpace"])


if __name__ == "__main__":
    common.main("alerts", travel, own_cluster=True)
