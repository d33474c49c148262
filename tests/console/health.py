#!/usr/bin/env python3
"""Colour shows health, in both themes and under both programs, to a browser behind a forwarded port."""

import contextlib
import socket
import threading

from page import PROGRAMS, Cluster, colours, expect, inspect, main, shows, until, window

HEALTHY, DOWN = ("green", "healthy"), ("red", "down")
HEALTH_WITH_WARNING = """
    const finding = {severity: 'warning', code: arguments[0], nodes: [0]};
    return import('/console/health.js').then((it) => it.healthBadge({node: 0, status: {}}, [finding]).textContent);"""


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def forward(target):
    """Forwards a new port to `target`, as `docker run -p` does. Returns its address."""
    listener = socket.create_server(("127.0.0.1", 0))
    host, _, port = target.rpartition(":")

    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def connect(near):
        with contextlib.suppress(OSError), near, socket.create_connection((host, int(port))) as far:
            spawn(copy, far, near)
            copy(near, far)

    def accept():
        while True:
            spawn(connect, listener.accept()[0])

    spawn(accept)
    return f"localhost:{listener.getsockname()[1]}"


def as_etcd(cluster):
    members = ",".join(f"{node.name}=http://{node.rpc}" for node in cluster.members)
    for node in cluster.members:
        node.program = [PROGRAMS / "paxos-etcd"]
        node.arguments = [
            f"--name={node.name}", f"--data-dir={node.name}.etcd", f"--initial-cluster={members}",
            f"--listen-peer-urls=http://{node.rpc}", f"--initial-advertise-peer-urls=http://{node.rpc}",
            f"--listen-client-urls=http://{node.http}", f"--advertise-client-urls=http://{node.http}",
        ]
    return cluster


def look(j, name, cluster, dark):
    own, _, victim = cluster.start().members
    url = f"http://{forward(own.http)}/"
    with window((1340, 790), dark) as browser:
        def health_becomes(picture, *wanted):
            def matches():
                found = colours(browser, "#members .health")
                expect(sorted(found) == sorted(wanted), f"{found}: {browser.text('#summary')}")
                return True

            j.until(f"health {wanted}", matches, 60)
            inspect(browser, f"{name}-{picture}")

        j.step(f"{name}: all nodes are green")
        browser.open(url)
        health_becomes("healthy", HEALTHY, HEALTHY, HEALTHY)
        assert browser.run(HEALTH_WITH_WARNING, "no_tls") == "healthy"
        assert browser.run(HEALTH_WITH_WARNING, "lagging") == "warning: lagging"

        j.step(f"{name}: a key is written and watched through the forwarded port")
        browser.open(f"{url}#keys?key=greeting")
        until("editor", lambda: browser.count("#editor textarea"))
        browser.run("document.querySelector('#editor textarea').value = 'hello'")
        browser.click("#editor button.primary", "")
        shows(browser, "#editor", "Saved.")
        shows(browser, "#changes", "greeting")
        inspect(browser, f"{name}-saved")
        browser.open(f"{url}#space")
        shows(browser, "#prefixes", "greeting")
        inspect(browser, f"{name}-space")

        j.step(f"{name}: a killed node is red")
        browser.open(f"{url}#cluster")
        victim.kill()
        health_becomes("killed", HEALTHY, HEALTHY, DOWN)
        assert victim.http in browser.text("#members tr:has(.health.critical)")

        j.step(f"{name}: nothing is green once the page's own node is gone")
        own.kill()
        shows(browser, "#summary", "does not answer", "may not be reachable from here")
        health_becomes("gone")
        assert browser.text("#members").count("unknown") == 3
    cluster.close()


def travel(j):
    look(j, "node", Cluster(j), dark=False)
    look(j, "paxos-etcd", as_etcd(Cluster(j)), dark=True)


if __name__ == "__main__":
    main("health in the console", travel, own_cluster=True)
