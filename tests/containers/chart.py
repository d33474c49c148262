#!/usr/bin/env python3
"""Runs the Helm chart on a real kubelet: the commands of its page, and faults while clients write.

No case may lose an acknowledged write, or end with a second cluster. kubernetes.py makes the
Kubernetes cluster, and says what it needs.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[2] / it) for it in ("tests", "tests/released", "docs/tools")]

import cases
import images
from launcher import ROOT, Processes, Wrong, expect, request, same
from page import follow_page
from writers import Writers, status, until_quota_is

CHART = ROOT / "packaging/helm"
# The script calls itself with this variable, inside the Kubernetes cluster.
INSIDE = "PAXOS_CHART_TEST_INSIDE"
PREVIOUS_TAG = "previous"
# The writers do not log in. The members use TLS between them, as they do by default.
OPEN = "--set=auth.enabled=false,tls.peers=true"


class Release:
    """A release of the chart in a namespace of its own, which ends with `processes`."""

    def __init__(self, processes: Processes, namespace: str) -> None:
        self.processes = processes
        self.namespace = namespace
        self.addresses = [f"paxos-{pod}.paxos-peers.{namespace}.svc.cluster.local:2379" for pod in range(3)]
        processes.pause_s = 0.5
        processes.env |= {name: value for name, value in os.environ.items() if name.startswith(("KUBE", "HELM"))}
        self.kubectl("create", "namespace", namespace)
        # The strictest of Kubernetes' standards: no root, no capabilities, a seccomp profile.
        self.kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
        processes.cleanups.append(partial(self.kubectl, "delete", "namespace", namespace))

    def kubectl(self, *words: object, fails: str | None = None, stdin: str = "") -> str:
        namespace = f"--namespace={self.namespace}"
        return self.processes.run("kubectl", namespace, *words, fails=fails, seconds=300, input=stdin).strip()

    def helm(self, *words: object, fails: str | None = None) -> str:
        return self.processes.run("helm", f"--namespace={self.namespace}", *words, fails=fails, seconds=400)

    def install(self, *words: object, fails: str | None = None) -> None:
        self.helm("install", "paxos", CHART, *words, fails=fails)

    def kv(self, *words: object) -> str:
        return self.kubectl("exec", "paxos-0", "--", "paxos-kv", *words)

    def until_logged(self, pod: int, text: str) -> None:
        self.processes.until(f"paxos-{pod} logs {text!r}", lambda: text in self.kubectl("logs", f"paxos-{pod}"), 180)

    def lose_two_volumes_without_third_member(self) -> None:
        # All stop first. Otherwise a member that still has its volume may fence an empty one.
        self.kubectl("scale", "statefulset/paxos", "--replicas=0")
        self.kubectl("wait", "pod/paxos-0", "pod/paxos-1", "pod/paxos-2", "--for=delete", "--timeout=2m")
        self.kubectl("delete", "pvc/data-paxos-0", "pvc/data-paxos-1")
        self.kubectl("scale", "statefulset/paxos", "--replicas=2")

    def secrets(self) -> str:
        return self.kubectl("get", "secret/paxos-root", "secret/paxos-peer-tls", "--output=jsonpath={.items[*].data}")

    def expect_closed(self) -> None:
        for address in self.addresses:
            same(request(address, "GET", "/backup?format=2")[0], 401, f"the answer of {address} without a login")

    def versions(self) -> set[str]:
        return {status(address)["version"] for address in self.addresses}


def closed_by_default(release: Release, writers: Writers) -> None:
    """The writers have no password, and try from before the first start."""
    release.install("--set=bootstrap=true,backup.schedule=@yearly", "--wait")
    secrets = release.secrets()
    release.kv("put", "greeting", "hello")
    release.expect_closed()
    release.helm("test", "paxos")
    release.kubectl("create", "job", "backup-now", "--from=cronjob/paxos-backup")
    release.kubectl("wait", "job/backup-now", "--for=condition=complete", "--timeout=2m")

    release.kv("member", "add", f"paxos-3.paxos-peers.{release.namespace}.svc:2380")
    release.helm("upgrade", "paxos", CHART, "--set=replicas=4", "--wait")
    same(release.kubectl("exec", "paxos-3", "--", "paxos-kv", "get", "--raw", "greeting"), "hello", "the value")
    release.helm("upgrade", "paxos", CHART, "--set=replicas=4,networkPolicy.enabled=false", "--wait")
    release.helm("rollback", "paxos", "2", "--wait")
    release.helm("uninstall", "paxos", "--wait", "--cascade=foreground")
    release.install("--set=replicas=4", "--wait")
    same(release.kv("get", "--raw", "greeting"), "hello", "the value after the reinstallation")
    expect(release.secrets() == secrets, "a Secret has changed")
    release.expect_closed()
    same(writers.written, {}, "the writes without a login")


def open_cluster_is_closed(release: Release, writers: Writers) -> None:
    """It gets its password by an upgrade, and TLS between its members by a reinstallation."""

    def peer_scheme() -> str:
        urls = release.kubectl("get", "configmap/paxos", "--output=jsonpath={.data.ETCD_LISTEN_PEER_URLS}")
        return urls.partition(":")[0]

    release.install("--set=bootstrap=true,auth.enabled=false", "--wait")
    writers.check(release.addresses)
    release.helm("upgrade", "paxos", CHART, "--reset-values", fails="create secret generic paxos-root")
    release.kubectl("create", "secret", "generic", "paxos-root", "--from-literal=password=chosen")
    release.helm("upgrade", "paxos", CHART, "--reset-values", "--wait")
    release.expect_closed()
    same(peer_scheme(), "http", "the peers' scheme after the upgrade")

    release.helm("uninstall", "paxos", "--wait", "--cascade=foreground")
    release.install("--wait")
    same(peer_scheme(), "https", "the peers' scheme after the reinstallation")
    lost = set(writers.written) - set(release.kv("keys").split())
    expect(not lost, f"{len(lost)} acknowledged writes are lost")


def no_bootstrap_by_default(release: Release, writers: Writers) -> None:
    release.install(OPEN)
    release.until_logged(0, "cannot join the cluster yet")
    release.helm("upgrade", "paxos", CHART, OPEN, "--set=bootstrap=true")
    release.kubectl("delete", "pod", "--all", "--grace-period=1")
    release.until_logged(0, "cannot join the cluster yet")
    writers.expect_no_writes()


def upgrade_and_rollback(release: Release, writers: Writers) -> None:
    release.install(OPEN, "--set=bootstrap=true", f"--set=image.tag={PREVIOUS_TAG}", "--wait")
    writers.until_served(release.addresses)
    started = time.monotonic()
    previous = release.versions()
    release.helm("upgrade", "paxos", CHART, "--reuse-values", "--set=image.tag=", "--wait")
    writers.check(release.addresses)
    expect(release.versions().isdisjoint(previous), "a member was not upgraded")
    release.helm("rollback", "paxos", "1", "--wait")
    writers.check(release.addresses)
    same(release.versions(), previous, "the versions after the rollback")
    release.kubectl("get", "configmap/paxos-bootstrap", fails="not found")
    writers.expect_no_outage(started)


def two_lost_volumes(release: Release, writers: Writers) -> None:
    """The third member is down, so nobody can tell the two that they had data."""
    # Without --wait, the chart's own job must wait for the cluster.
    release.install(OPEN, "--set=bootstrap=true")
    writers.check(release.addresses)
    release.lose_two_volumes_without_third_member()
    release.until_logged(0, "cannot join the cluster yet")
    release.until_logged(1, "cannot join the cluster yet")
    writers.expect_no_writes()
    release.helm("uninstall", "paxos", "--wait")
    release.kubectl("delete", "pvc/data-paxos-0", "pvc/data-paxos-1")
    release.install(OPEN, "--set=bootstrap=true", fails="data-paxos-2 is left from an earlier installation")


def interrupted_install(release: Release, writers: Writers) -> None:
    """It leaves the permission to bootstrap behind. Then two volumes are lost, as above."""
    release.install(OPEN, "--set=bootstrap=true", "--wait", "--timeout=1s", fails="INSTALLATION FAILED")
    writers.check(release.addresses)
    release.kubectl("get", "configmap/paxos-bootstrap")
    release.lose_two_volumes_without_third_member()
    release.until_logged(0, "has an empty data directory, and waits for")
    writers.expect_no_writes()
    release.kubectl("scale", "statefulset/paxos", "--replicas=3")
    release.until_logged(0, "ID mismatch: the member has another data directory")
    release.helm("uninstall", "paxos", "--wait")
    release.kubectl("get", "configmap/paxos-bootstrap", fails="not found")


def new_addresses(release: Release, writers: Writers) -> None:
    release.install(OPEN, "--set=bootstrap=true", "--wait")
    writers.check(release.addresses)
    release.helm("upgrade", "paxos", CHART, OPEN, "--set=tls.secretName=any", fails="cannot turn TLS on or off")
    release.helm("uninstall", "paxos", "--wait")
    release.install(OPEN, "--wait")
    writers.check(release.addresses)


def evictions(release: Release, writers: Writers) -> None:
    def evict(pod: str, fails: str | None = None) -> None:
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/{release.namespace}/pods/{pod}/eviction"
        release.kubectl("create", "--raw", path, "--filename=-", stdin=eviction, fails=fails)

    release.install(OPEN, "--set=bootstrap=true", "--wait")
    release.kubectl("wait", "pdb/paxos", "--for=jsonpath={.status.disruptionsAllowed}=1", "--timeout=2m")
    evict("paxos-0")
    evict("paxos-1", fails="disruption budget")
    writers.check(release.addresses)


def resized_pod(release: Release, writers: Writers) -> None:
    release.install(OPEN, "--set=bootstrap=true", "--wait")
    resources = {"limits": {"memory": "2Gi"}}
    patch = json.dumps({"spec": {"containers": [{"name": "paxos", "resources": resources}]}})
    release.kubectl("patch", "pod/paxos-0", "--subresource=resize", "--patch", patch)
    until_quota_is(release.processes, release.addresses[0], 1536)
    restarts = release.kubectl("get", "pod/paxos-0", "--output=jsonpath={.status.containerStatuses[0].restartCount}")
    same(restarts, "0", "the restarts of the member")
    writers.check(release.addresses)


def all_options(release: Release, _: Writers) -> None:
    """The API server accepts what cannot run here. It does not know the Prometheus Operator."""
    values = ["--values", ROOT / "tests/containers/all-options.yaml"]
    without_operator = "--set=monitoring.serviceMonitor=false,monitoring.alerts=false"
    manifest = release.helm("template", "paxos", CHART, *values, without_operator)
    release.kubectl("create", "--dry-run=server", "--validate=strict", "--filename=-", stdin=manifest)
    release.install("--set=auth.secretname=misspelt", fails="secretname")
    release.install("--set=env.ETCD_INITIAL_CLUSTER_STATE=new", fails="could form a second cluster")


def run_fault(fault: Callable[[Release, Writers], None]) -> None:
    with Processes() as processes:
        release = Release(processes, fault.__name__.replace("_", "-"))
        try:
            with Writers(processes, release.addresses) as writers:
                fault(release, writers)
        except Wrong:
            print(release.kubectl("get", "pods"))
            raise


def run_page() -> None:
    with Processes() as processes:
        (processes.folder / "packaging").symlink_to(ROOT / "packaging")
        follow_page("kubernetes", processes.folder, {})


FAULTS = [
    closed_by_default, open_cluster_is_closed, no_bootstrap_by_default, upgrade_and_rollback, two_lost_volumes,
    interrupted_install, new_addresses, evictions, resized_pod, all_options,
]


def default_image() -> str:
    manifest = (ROOT / "packaging/kubernetes.yaml").read_text()
    return manifest.partition(" image: ")[2].partition("\n")[0]


def main() -> int:
    given = cases.arguments(__doc__, [*(fault.__name__ for fault in FAULTS), "page"])
    if os.environ.get(INSIDE):
        known = {fault.__name__: partial(run_fault, fault) for fault in FAULTS}
        known["page"] = partial(run_page)
        return cases.run_all({name: known[name] for name in given.cases})
    with Processes() as processes:
        image = images.current(given.binaries.resolve(), default_image(), processes.folder)
        previous = images.previous(f"{image.name.rpartition(':')[0]}:{PREVIOUS_TAG}", processes.folder)
        fixture = [ROOT / "tests/containers/kubernetes.py", f"--image={image.archive}", f"--image={previous.archive}"]
        again = [sys.executable, "-B", __file__, *sys.argv[1:]]
        return subprocess.run([*map(str, fixture), *again], env={**os.environ, INSIDE: "1"}).returncode


if __name__ == "__main__":
    sys.exit(main())
