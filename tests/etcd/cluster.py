"""Three nodes of this store, as child processes of a journey."""

import json
import os
import shlex
import signal
import urllib.request
from pathlib import Path

from common import Untried, expect, same

TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[2] / "target")
PROGRAMS = Path(os.environ.get("ETCD_USERS_PROGRAMS") or TARGET / "debug").resolve()
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Node:
    """Peers call `rpc`. That is the address of a proxy if it differs from `listen`."""

    def __init__(self, j, number, proxied):
        self.j, self.number, self.name = j, number, f"node{number}"
        self.http, self.listen = f"127.0.0.1:{j.port()}", f"127.0.0.1:{j.port()}"
        self.rpc = f"127.0.0.1:{j.port()}" if proxied else self.listen
        self.program, self.arguments, self.process = PROGRAMS / "node", ["nodes.json", number], None

    def ask(self, path, method="GET"):
        request = urllib.request.Request(f"http://{self.http}{path}", method=method)
        with DIRECT.open(request, timeout=10) as answer:
            return answer.read()

    def status(self):
        return json.loads(self.ask("/status"))

    def ready(self):
        self.j.until(f"{self.name} is ready", lambda: self.ask("/readyz?timeout_ms=1000"), 60, alive=[self.process])

    def stop(self):
        self.j.stop(self.process, signal.SIGTERM, seconds=60)
        same(self.process.returncode, 0, f"the exit status of {self.name}")


class Cluster:
    """With `links`, peers reach each other through these proxies. `options` go into the configuration."""

    def __init__(self, j, links=None, traced=False, options=None):
        for program in ["node", "kv"] + ["check"] * traced:
            if not (PROGRAMS / program).exists():
                raise Untried(f"{PROGRAMS / program} is missing: run `cargo build --bins`")
        self.j, self.links, self.flags = j, links, ["--trace", "traces"] * traced
        self.members = [Node(j, number, bool(links)) for number in range(3)]
        self.all = list(self.members)
        # It may replace a member, so clients can be told its address beforehand.
        self.spare = Node(j, 3, bool(links))
        (j.folder / "nodes.json").write_text(json.dumps({**(options or {}), "nodes": [
            {"data": node.name, "rpc": node.rpc, "http": node.http, "listen": {"rpc": node.listen, "http": node.http}}
            for node in self.members
        ]}))
        for node in self.members:
            if links:
                links.add(node)
            self.start(node)
        for node in self.members:
            node.ready()

    @property
    def endpoints(self):
        return [node.http for node in self.members]

    def start(self, node):
        node.process = self.j.start(node.name, node.program, *node.arguments, *self.flags)

    def kv(self, *words, **options):
        endpoints = ",".join(f"http://{endpoint}" for endpoint in self.endpoints)
        return self.j.run(PROGRAMS / "kv", *words, env={"PAXOS_ENDPOINTS": endpoints}, **options)

    def leader(self, without=None):
        """Waits until a member leads. It doesn't ask the node `without`."""
        def leading():
            return next((n for n in self.members if n is not without and n.status()["role"] == "leader"), None)

        return self.j.until("a node leads", leading)

    def make_leader(self, node):
        def leads():
            if (leader := self.leader()) is not node:
                leader.ask(f"/leader?node={node.number}", "POST")
            return leader is node

        self.j.until(f"{node.name} leads", leads)

    def replace(self, old):
        """Does what docs/members.md says, with the spare node."""
        new = self.spare
        answer = json.loads(self.kv("member", "replace", old.number, new.rpc, "--http", new.http))
        words = shlex.split(answer["command"])
        new.arguments = [*words[words.index("join"):], "--listen-rpc", new.listen]
        new.arguments[new.arguments.index("--data") + 1] = new.name
        if self.links:
            self.links.add(new)
        self.start(new)
        self.all.append(new)
        self.members[self.members.index(old)] = new
        wanted = {node.number: "voter" for node in self.members}

        def complete():
            told = json.loads(new.ask("/members"))
            return told["complete"] and {member["node"]: member["role"] for member in told["members"]} == wanted

        self.j.until(f"{new.name} has replaced {old.name}", complete, 90, alive=[new.process])

    def close(self):
        """No member may have ended by itself, and no node may have panicked."""
        for node in self.members:
            same(node.process.poll(), None, f"the exit status of {node.name} before it was stopped")
        for node in self.members:
            node.stop()
        for node in self.all:
            expect("panicked" not in self.j.output(node.name), f"{node.name} has panicked")

    def replay(self):
        report = self.j.run(PROGRAMS / "check", "replay", "traces", seconds=1200, env=os.environ)
        print(report)
