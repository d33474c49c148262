#!/usr/bin/env python3
"""Runs compose.yaml in Docker: the commands of its page, and faults while clients write.

No case may lose an acknowledged write, or end with a second cluster. The case `page` needs the
ports 2379, 22379 and 32379.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

sys.path += [str(Path(__file__).resolve().parents[2] / it) for it in ("tests", "tests/released", "docs/tools")]

import cases
import images
from launcher import ROOT, Processes, Wrong, expect, request, same
from page import follow_page
from writers import Writers, status, until_quota_is

NODES = range(3)


def docker_environment(folder: Path) -> dict[str, str]:
    """The variables for a `docker` that has a known version of Compose as its plugin."""
    tool = [str(ROOT / ".ci/conda-tool"), "docker-compose", "docker-compose=2.40.1"]
    plugin = folder / "docker/cli-plugins/docker-compose"
    plugin.parent.mkdir(parents=True)
    plugin.symlink_to(subprocess.run(tool, check=True, stdout=subprocess.PIPE, text=True).stdout.strip())
    # The nodes record their first start beside the file, so each project needs a copy of it.
    file = shutil.copy(ROOT / "compose.yaml", folder)
    inherited = {name: value for name, value in os.environ.items() if name == "DOCKER_HOST"}
    return {**inherited, "DOCKER_CONFIG": str(folder / "docker"), "COMPOSE_FILE": str(file)}


class Project:
    """A Compose project with a name and ports of its own. It ends with `processes`."""

    def __init__(self, processes: Processes, image: str, previous_image: str) -> None:
        self.processes = processes
        self.image = image
        self.previous_image = previous_image
        self.name = processes.folder.name.replace("_", "x")
        ports = [processes.port() for _ in NODES]
        self.addresses = [f"127.0.0.1:{port}" for port in ports]
        processes.pause_s = 0.2
        processes.env |= docker_environment(processes.folder)
        processes.env |= {"COMPOSE_PROJECT_NAME": self.name, "PAXOS_IMAGE": image}
        processes.env |= {f"PAXOS_PORT{node}": str(port) for node, port in enumerate(ports)}
        processes.cleanups.append(partial(self.remove, self.name))

    def remove(self, name: str) -> None:
        self.compose("--project-name", name, "down", "--volumes", "--timeout=1")

    def docker(self, *words: object) -> str:
        return self.processes.run("docker", *words, seconds=180).strip()

    def compose(self, *words: object) -> str:
        return self.docker("compose", *words)

    def up(self, *nodes: int) -> None:
        self.compose("up", "--detach", "--wait", "--no-build", *(f"node{node}" for node in nodes))

    def kv(self, node: int, *words: object) -> str:
        return self.compose("exec", "-T", f"node{node}", "paxos-kv", *words)

    def container(self, node: int) -> dict[str, Any]:
        return dict(json.loads(self.docker("inspect", f"{self.name}-node{node}-1"))[0])

    def health(self, node: int) -> str:
        return str(self.container(node)["State"]["Health"]["Status"])

    def ip_address(self, node: int) -> str:
        return str(self.container(node)["NetworkSettings"]["Networks"][f"{self.name}_default"]["IPAddress"])

    def others(self, node: int) -> list[str]:
        return [self.addresses[other] for other in NODES if other != node]

    def leader(self) -> int:
        return int(status(self.addresses[0])["leader"])

    def lose_volume(self, node: int) -> None:
        self.compose("rm", "--stop", "--force", f"node{node}")
        self.docker("volume", "rm", f"{self.name}_data{node}")

    def until_logged(self, node: int, text: str) -> None:
        self.processes.until(f"node{node} logs {text!r}", lambda: text in self.compose("logs", f"node{node}"), 120)

    def until_healthy(self) -> None:
        wanted = "Healthy. Survives 1 more failure. All nodes run the checked protocol."
        self.processes.until("the doctor is satisfied", lambda: wanted in self.kv(0, "doctor"), 120)


def first_start(project: Project, _: Writers) -> None:
    project.until_healthy()
    for node in NODES:
        container = project.container(node)
        hosts = [it["HostIp"] for bound in container["NetworkSettings"]["Ports"].values() for it in bound or []]
        same(hosts, ["127.0.0.1"], "the published addresses")
        expect("ETCD_REQUIRE_CHECKED=true" in container["Config"]["Env"], "an unchecked build could start")
        expect("is ignored" not in project.compose("logs", f"node{node}"), "a variable is ignored")
        expect("<!doctype html>" in request(project.addresses[node], "GET", "/")[1], "there is no console")


def kill_leader(project: Project, writers: Writers) -> None:
    leader = project.leader()
    project.compose("kill", f"node{leader}")
    writers.check(project.others(leader))
    project.up()


def disconnect_leader(project: Project, writers: Writers) -> None:
    leader = project.leader()
    container = project.container(leader)["Id"]
    project.docker("network", "disconnect", f"{project.name}_default", container)
    writers.check(project.others(leader))
    project.processes.until("the health check fails", lambda: project.health(leader) == "unhealthy", 120)
    project.docker("network", "connect", f"--alias=node{leader}", f"{project.name}_default", container)
    project.processes.until("the health check passes", lambda: project.health(leader) == "healthy", 120)


def new_addresses(project: Project, _: Writers) -> None:
    """Each node gets the address that another one had."""
    old = [project.ip_address(node) for node in NODES]
    by_address = sorted(NODES, key=lambda node: old[node])
    project.compose("rm", "--stop", "--force")
    # Docker gives a container the lowest free address.
    for node in [*by_address[1:], by_address[0]]:
        project.compose("up", "--detach", "--no-build", f"node{node}")
    project.up()
    expect(all(project.ip_address(node) != old[node] for node in NODES), "a node has kept its address")


def one_lost_volume(project: Project, writers: Writers) -> None:
    project.lose_volume(1)
    project.compose("up", "--detach", "--no-build")
    project.until_logged(1, "has already been bootstrapped")
    writers.check(project.others(1))
    project.kv(0, "member", "replace", 1, "node1:2380")
    project.compose("restart", "node1")


def two_lost_volumes(project: Project, writers: Writers) -> None:
    """The third node is down, so nobody can tell the two that they had data."""
    project.compose("stop", "node2")
    project.lose_volume(0)
    project.lose_volume(1)
    project.compose("up", "--detach", "--no-build", "node0", "node1")
    writers.expect_no_writes()
    project.until_logged(0, "cannot join the cluster yet")
    project.compose("start", "node2")
    project.until_logged(0, "has already been bootstrapped")
    writers.expect_no_writes()
    backup = project.kv(2, "backup", "--data", "/var/lib/paxos", "-")
    expect('"load-' in backup, "the third node has lost its data")


def expect_refusal(project: Project, writers: Writers) -> None:
    project.compose("up", "--detach", "--no-build")
    for node in NODES:
        project.until_logged(node, "shows that it has started before")
    writers.expect_no_writes()


def renamed_project(project: Project, writers: Writers) -> None:
    """Compose names a project after its folder, and the volumes after the project."""
    project.compose("down")
    renamed = f"{project.name}-renamed"
    project.processes.cleanups.append(partial(project.remove, renamed))
    project.processes.env["COMPOSE_PROJECT_NAME"] = renamed
    expect_refusal(project, writers)
    project.compose("down")
    project.processes.env["COMPOSE_PROJECT_NAME"] = project.name
    project.up()


def all_volumes_lost(project: Project, writers: Writers) -> None:
    """The record is removed first, as if the cluster had run before there was one."""
    record = project.processes.folder / ".compose-started"
    project.compose("down")
    shutil.rmtree(record)
    project.up()
    writers.check(project.addresses)
    project.compose("down", "--volumes")
    expect_refusal(project, writers)


def rollback_and_upgrade(project: Project, writers: Writers) -> None:
    started = time.monotonic()
    versions = []
    for image in (project.previous_image, project.image):
        project.processes.env["PAXOS_IMAGE"] = image
        for node in NODES:
            project.up(node)
        writers.check(project.addresses)
        versions.append({status(address)["version"] for address in project.addresses})
    expect(len(versions[0]) == 1 and versions[0].isdisjoint(versions[1]), f"the versions were {versions}")
    writers.expect_no_outage(started)


def memory_limit(project: Project, _: Writers) -> None:
    container = project.container(0)
    for mib in (512, 2048):
        project.docker("update", f"--memory={mib}m", "--memory-swap=-1", container["Id"])
        until_quota_is(project.processes, project.addresses[0], mib * 3 // 4)
    same(project.container(0)["State"]["StartedAt"], container["State"]["StartedAt"], "the start of the node")


def run_fault(fault: Callable[[Project, Writers], None], image: str, previous_image: str) -> None:
    with Processes() as processes:
        project = Project(processes, image, previous_image)
        try:
            project.up()
            with Writers(processes, project.addresses) as writers:
                writers.until_served(project.addresses)
                fault(project, writers)
                same(len(writers.cluster_ids), 1, "the number of clusters that have taken writes")
                if fault not in (two_lost_volumes, all_volumes_lost):
                    writers.check(project.addresses)
                    project.until_healthy()
        except Wrong:
            print(project.compose("logs", "--tail=8"))
            raise


def run_page(image: str) -> None:
    with Processes() as processes:
        project = Project(processes, image, image)
        # The page restores into this project. One of the reader's must not be removed with it.
        restored = "paxos-restored"
        in_use = project.docker("volume", "ls", "--quiet", f"--filter=label=com.docker.compose.project={restored}")
        expect(not in_use, f"there is a Compose project {restored} already")
        processes.cleanups.append(partial(project.remove, restored))
        variables = {name: value for name, value in processes.env.items() if not name.startswith("PAXOS_PORT")}
        follow_page("compose", processes.folder, variables)


FAULTS = [
    first_start, kill_leader, disconnect_leader, new_addresses, one_lost_volume, two_lost_volumes,
    renamed_project, all_volumes_lost, rollback_and_upgrade, memory_limit,
]


def main() -> int:
    given = cases.arguments(__doc__, ["page", *(fault.__name__ for fault in FAULTS)])
    if not shutil.which("docker"):
        print("NOT TRIED: there is no Docker")
        return 2
    with Processes() as processes:
        processes.env |= docker_environment(processes.folder)
        prefix = f"{images.REPOSITORY}:{os.getpid()}"
        image = images.current(given.binaries.resolve(), f"{prefix}-current", processes.folder)
        previous = images.previous(f"{prefix}-previous", processes.folder)
        for loaded in (image, previous):
            processes.run("docker", "load", "--input", loaded.archive, seconds=300)
            processes.cleanups.append(partial(processes.run, "docker", "image", "rm", loaded.name))
        known = {fault.__name__: partial(run_fault, fault, image.name, previous.name) for fault in FAULTS}
        known["page"] = partial(run_page, image.name)
        return cases.run_all({name: known[name] for name in given.cases})


if __name__ == "__main__":
    sys.exit(main())
