"""The faults that a program must live through. Each hits the leader of the store."""

import shutil
import signal

from cluster import PROGRAMS, Cluster
from common import Wrong
from links import Links


class Faults:
    def __init__(self, j):
        self.j, self.links = j, Links()
        self.cluster = Cluster(j, self.links, traced=True)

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
        self.j.stop(leader.process, signal.SIGKILL)
        self.cluster.leader(without=leader)
        goes_on()
        self.cluster.start(leader)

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
            leader.ask("/readyz?timeout_ms=1000")
        except OSError:
            self.links.isolate(None)
        else:
            raise Wrong(f"{leader.name} is ready although it is cut off")

    def upgrade(self, leader, goes_on):
        program = shutil.copy(PROGRAMS / "node", self.j.folder / "upgraded-node")
        for node in sorted(self.cluster.members, key=lambda node: node is not leader):
            node.stop()
            node.program = program
            self.cluster.start(node)
            node.ready()
        goes_on()

    def replace(self, leader, goes_on):
        self.cluster.replace(leader)
        # The removed node still runs, and its clients must leave it.
        goes_on()
        leader.stop()

    def replay(self):
        self.j.step("the nodes stop, and `check replay` passes their traces")
        self.cluster.close()
        self.cluster.replay()
