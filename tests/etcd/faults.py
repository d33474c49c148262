"""The faults that a program must live through. Each hits the leader of the store."""

import os
import shutil
import signal

from common import Untried, Wrong
from launcher import CHECK, FAILURES, PROGRAMS, Cluster
from links import Links


class Faults:
    def __init__(self, j):
        if not CHECK.exists():
            raise Untried(f"{CHECK} is missing: run `cargo build --bins`")
        self.j, self.links = j, Links()
        self.cluster = Cluster(j, flags=["--trace", "traces"], links=self.links).start()
        # It replaces a member, and clients are told its address beforehand.
        self.spare = self.cluster.new_node()

    def inflict(self, goes_on, in_use=lambda: None):
        """`goes_on()` judges the program, during each fault and after it. A fault lasts until that
        returns. If `in_use()` gives the endpoint that the program uses, that node is made the
        leader first."""
        for what, fault in (
            ("killed", self.kill), ("paused", self.pause), ("cut off from its peers", self.cut_off),
            ("upgraded, and then the others", self.upgrade), ("replaced", self.replace),
        ):
            endpoint = in_use()
            for node in self.cluster.members:
                if node.http == endpoint:
                    self.cluster.make_leader(node)
            leader = self.cluster.leader()
            self.j.step(f"the leader, {leader.name}, is {what}")
            fault(leader, goes_on)
            for node in self.cluster.members:
                node.ready()
        self.j.step("all nodes run")
        goes_on()

    def kill(self, leader, goes_on):
        leader.kill()
        self.cluster.leader(without=leader)
        goes_on()
        leader.start()

    def pause(self, leader, goes_on):
        leader.process.send_signal(signal.SIGSTOP)
        self.cluster.leader(without=leader)
        goes_on()
        leader.process.send_signal(signal.SIGCONT)

    def cut_off(self, leader, goes_on):
        self.links.isolate(leader)
        self.cluster.leader(without=leader)
        goes_on()
        # Clients reach it, and it reaches no majority.
        leader.status()
        try:
            leader.ask("GET", "/readyz?timeout_ms=1000")
        except FAILURES:
            self.links.isolate(None)
        else:
            raise Wrong(f"{leader.name} is ready although it is cut off")

    def upgrade(self, leader, goes_on):
        program = shutil.copy(PROGRAMS / "node", self.j.folder / "upgraded-node")
        for node in sorted(self.cluster.members, key=lambda node: node is not leader):
            node.stop()
            node.program = [program]
            node.start()
            node.ready()
        goes_on()

    def replace(self, leader, goes_on):
        """Does what docs/operate/members.md says."""
        new, members = self.spare, self.cluster.members
        self.cluster.join(new, "replace", leader.number)
        new.start()
        members.remove(leader)
        wanted = {node.number: "voter" for node in members}

        def complete():
            told = new.ask("GET", "/members")
            return told["complete"] and {member["node"]: member["role"] for member in told["members"]} == wanted

        self.j.until(f"{new.name} has replaced {leader.name}", complete, 90, alive=[new.process])
        # The removed node still runs, and its clients must leave it.
        goes_on()
        leader.stop()

    def replay(self):
        self.j.step("the nodes stop, and `check replay` passes their traces")
        self.cluster.close()
        print(self.j.run(CHECK, "replay", "traces", seconds=1200, env=os.environ))
