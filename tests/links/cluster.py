"""Configures, starts and asks one node on each host."""

from __future__ import annotations

import asyncio
import json
import random
import re
import signal
import subprocess
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic as now
from typing import Any

from client import Client, Failed
from embedded import EmbeddedClient
from hosts import Hosts, client_ip, peer_ip
from launcher import Wrong, expect, request
from load import retry

CLIENT_PORT, PEER_PORT = 2379, 2380


@dataclass
class Setup:
    # For each voter: `node`, `paxos-etcd`, `etcd` or `embedded`.
    binaries: list[Path]
    transport: str


@dataclass
class Timeouts:
    heartbeat_ms: int
    election_ms: int


class Cluster:
    def __init__(self, hosts: Hosts, setup: Setup, timeouts: Timeouts | None) -> None:
        self.hosts, self.setup, self.timeouts = hosts, setup, timeouts
        self.nodes = range(len(setup.binaries))
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.is_embedded = setup.binaries[0].name == "embedded"
        self.at = self.new_clients()

    def new_clients(self) -> list[Client]:
        kind = EmbeddedClient if self.is_embedded else Client
        return [kind(client_ip(node), CLIENT_PORT) for node in self.nodes]

    def anywhere(self, but: int | None = None) -> Client:
        return self.at[random.choice([node for node in self.running if node != but])]

    def peer_url(self, node: int) -> str:
        return f"{'https' if self.setup.transport == 'tls' else 'http'}://{peer_ip(node)}:{PEER_PORT}"

    def _etcd_arguments(self, node: int) -> list[str]:
        urls = [self.peer_url(it) for it in self.nodes]
        flags: dict[str, object] = {
            "name": f"n{node}",
            "data-dir": f"data{node}",
            "listen-client-urls": f"http://0.0.0.0:{CLIENT_PORT}",
            # The doctor asks the other members at this address.
            "advertise-client-urls": f"http://{peer_ip(node)}:{CLIENT_PORT}",
            "listen-peer-urls": urls[node],
            "initial-advertise-peer-urls": urls[node],
            "initial-cluster": ",".join(f"n{it}={urls[it]}" for it in self.nodes),
        }
        if self.setup.transport == "tls":
            flags["peer-auto-tls"] = "true"
        if times := self.timeouts:
            flags |= {"heartbeat-interval": times.heartbeat_ms, "election-timeout": times.election_ms}
        return [f"--{name}={value}" for name, value in flags.items()]

    def _node_arguments(self, node: int) -> list[str]:
        nodes = [
            {"data": f"data{it}", "rpc": f"{ip}:{PEER_PORT}", "http": f"{ip}:{CLIENT_PORT}", "listen": "0.0.0.0"}
            for it, ip in enumerate(map(peer_ip, self.nodes))
        ]
        config: dict[str, object] = {"nodes": nodes, "transport": self.setup.transport}
        if times := self.timeouts:
            config["resend_ms"] = times.heartbeat_ms
            config["election_timeout_ms"] = [times.election_ms, 2 * times.election_ms]
        file = self.hosts.processes.folder / f"node{node}.json"
        file.write_text(json.dumps(config))
        return [str(file), str(node), "--insecure"]

    def _embedded_arguments(self, node: int) -> list[str]:
        return [str(node), f"0.0.0.0:{CLIENT_PORT}", *(f"{peer_ip(it)}:{PEER_PORT}" for it in self.nodes)]

    def start(self, node: int, *flags: str) -> None:
        binary = self.setup.binaries[node]
        of_program = {"node": self._node_arguments, "embedded": self._embedded_arguments}
        arguments = of_program.get(binary.name, self._etcd_arguments)
        self.running[node] = self.hosts.start(node, binary, *arguments(node), *flags)

    def kill(self, node: int, how: int = signal.SIGKILL) -> None:
        self.expect_alive()
        self.hosts.processes.stop(self.running.pop(node), how)

    def expect_alive(self) -> None:
        for node, process in self.running.items():
            log = self.hosts.processes.output(f"node{node}")
            expect(process.poll() is None and "panicked" not in log, f"node {node} has failed: {log[-300:]}")

    async def bootstrap(self) -> None:
        """Starts all nodes, and makes node 0 the leader."""
        for node in self.nodes:
            self.start(node)
        for node in self.nodes:
            await self.ready(node)
        await self.restore_leader()

    async def restore_leader(self) -> None:
        """Makes node 0 the leader, and writes through each node."""

        async def hand_over() -> None:
            if leader := await self.leader():
                if self.is_embedded:
                    # It has no command for this, so there is another election.
                    self.kill(leader)
                    await self.ready(0)
                    self.start(leader)
                    await self.ready(leader)
                else:
                    await self.at[leader].move_leader((await self.at[0].status()).member)
                raise Failed("not yet confirmed")

        expect(await retry(hand_over, 60) < inf, "node 0 does not become the leader")
        for client in self.at:
            await client.put()

    async def time_to_read(self, node: int, within_s: float) -> float:
        """The seconds until a node serves a linearizable read, or infinity."""
        return await retry(partial(self.at[node].has, timeout_s=2), within_s)

    async def ready(self, node: int) -> None:
        seconds = await self.time_to_read(node, 30)
        self.expect_alive()
        expect(seconds < inf, f"node {node} does not become ready")

    async def leader(self) -> int:
        deadline = now() + 10
        while now() < deadline:
            for node in self.running:
                if (status := await self.at[node].status()).member == status.leader:
                    return node
            await asyncio.sleep(0.1)
        raise Wrong("no leader for 10 s")

    async def term(self) -> int:
        return max([(await self.at[node].status()).term for node in self.running])

    async def fill(self, count: int, size: int) -> None:
        """Writes `count` different keys at node 0."""
        keys = iter(range(count))

        async def client() -> None:
            for key in keys:
                expect(await retry(partial(self.at[0].put, size, b"data/%d" % key), 30) < inf, "puts fail for 30 s")

        await asyncio.gather(*(client() for _ in range(8)))

    async def get(self, path: str) -> Any:
        """Asks the HTTP API of node 0."""
        status, answer = await asyncio.to_thread(request, f"{client_ip(0)}:{CLIENT_PORT}", "GET", path)
        expect(status == 200, f"GET {path}: {status} {answer}")
        return answer

    async def metric(self, name: str) -> float:
        """The highest value of a metric at node 0, or 0 if it has none."""
        values = re.findall(rf"^{name}(?:{{.*}})? (\d\S*)$", await self.get("/metrics"), re.MULTILINE)
        return max(map(float, values), default=0)
