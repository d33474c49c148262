#!/usr/bin/env python3
"""Puts faults into a running cluster. The console must name each within a minute, without a reload."""

import contextlib
import shutil
import signal
import struct
import threading

from page import FAILURES, PROGRAMS, ROOT, Cluster, Links, colours, inspect, main, shows, window


class Faulty(Cluster):
    """Its nodes have certificates, and disks that can be slowed."""

    def __init__(self, j):
        j.run("cc", "-shared", "-fPIC", "-o", "shim.so", ROOT / "tests/harness/src/faults/shim.c", "-ldl")
        tls = {"certificate": "tls/node{node}.pem", "key": "tls/node{node}.key", "ca": "tls/ca.pem"}
        options = {"cluster": "orders", "election_timeout_ms": [1000, 1500], "tls": {**tls, "clients": "optional"}}
        super().__init__(j, options=options, links=Links())
        self.certify()
        for node in self.members:
            (j.folder / f"{node.name}.shim").write_bytes(bytes(4096))
            node.env = {"LD_PRELOAD": "./shim.so", "PAXOS_FAULTS_SHIM": f"{node.name}.shim"}

    def certify(self, *flags):
        self.processes.run(PROGRAMS / "node", "certs", "nodes.json", "--into", "tls", *flags)

    def delay_disk(self, node, microseconds):
        with open(self.processes.folder / f"{node.name}.shim", "r+b") as shared:
            shared.write(struct.pack("I", microseconds))


def write(node, ended):
    while not ended.wait(0.03):
        with contextlib.suppress(*FAILURES):
            node.ask("PUT", "/kvstore/k?timeout_ms=1000", {"val": "still here"})


def travel(j):
    cluster, ended = Faulty(j).start(), threading.Event()
    own, one, two = cluster.members
    cluster.make_leader(one)
    j.cleanups.append(ended.set)
    threading.Thread(target=write, args=(own, ended), daemon=True).start()
    with window((1340, 790)) as browser:
        def names(picture, *texts):
            shows(browser, "#summary", *texts)
            inspect(browser, picture)

        def healthy_before(fault):
            names("healthy", "Healthy. Survives 1 more failure.")
            j.step(fault)

        browser.open(f"http://{own.http}/")
        healthy_before("the leader's disk is slow")
        cluster.delay_disk(one, 100_000)
        shows(browser, "#findings", "Node 1 has a slow disk", "This node is the leader")
        shows(browser, "#events", "because of its slow disk")
        j.until("another node leads", lambda: cluster.leader() is not one)
        shows(browser, "#members tr:nth-child(3)", "follower")
        shows(browser, "#events li", " s ago")
        names("slow-disk", "node 1 has a slow disk")
        assert colours(browser, "#members tr:nth-child(3) .health") == [("amber", "warning: slow disk")]
        assert colours(browser, "#charts path.dash1") == [("amber", "")]
        assert browser.count("#charts path[d*=L]") >= 5 and browser.count("#log .decided")
        cluster.delay_disk(one, 0)
        cluster.make_leader(own)

        healthy_before("a node is cut off from its peers")
        cluster.links.isolate(two)
        names("cut-off", "node 2 is cut off", "Survives no further failure")
        cluster.links.isolate(None)

        healthy_before("a node hangs")
        two.process.send_signal(signal.SIGSTOP)
        names("silent", "node 2 is silent")
        two.process.send_signal(signal.SIGCONT)

        healthy_before("the certificates are about to expire")
        cluster.certify("--renew", "--days", "10")
        names("certificate", "a certificate of nodes 0, 1 and 2 expires in 9 days")
        cluster.certify("--renew")

        healthy_before("a disk is lost")
        two.stop()
        shutil.rmtree(j.folder / two.data)
        two.start()
        names("fenced", "node 2 is fenced", "Survives no further failure")

        j.step("the quorum is lost")
        one.kill()
        names("no-quorum", "no quorum", "No node that answers serves writes")
        assert "green" not in dict(colours(browser, "body *"))
        browser.open(f"http://{own.http}/#keys?key=k")
        shows(browser, "#history", "still here")
        shows(browser, "#stale", "may be old")

        j.step("the console's own node is killed")
        own.kill()
        names("gone", "Node 0, which serves this page, does not answer", "Ask node 1")


if __name__ == "__main__":
    main("faults in the console", travel, own_cluster=True)
