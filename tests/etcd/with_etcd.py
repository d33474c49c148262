#!/usr/bin/env python3
"""Runs a command against a fresh cluster of real etcd, the reference for all journeys.

    with_etcd.py [--version V] [--nodes N] [--flag=--name=value]... COMMAND [WORD...]

The endpoints replace a word `{}` of the command, or are appended to it. The cluster listens on
loopback only, and is removed when the command ends. The exit status is that of the command.
"""

import argparse
import subprocess
import sys
import urllib.request

import common


def start_cluster(journey, etcd, nodes, flags=(), advertise=None):
    """Returns the client endpoints once every node is healthy."""
    clients = [f"127.0.0.1:{journey.port()}" for _ in range(nodes)]
    peers = [f"http://127.0.0.1:{journey.port()}" for _ in range(nodes)]
    members = ",".join(f"n{i}={peer}" for i, peer in enumerate(peers))
    children = [
        journey.start(
            f"etcd{i}", etcd, f"--name=n{i}", f"--data-dir=n{i}",
            f"--listen-client-urls=http://{clients[i]}",
            f"--advertise-client-urls=http://{(advertise or clients)[i]}",
            f"--listen-peer-urls={peers[i]}", f"--initial-advertise-peer-urls={peers[i]}",
            f"--initial-cluster={members}", f"--initial-cluster-token={journey.folder.name}", *flags,
        )
        for i in range(nodes)
    ]
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for client in clients:
        def settled(client=client):
            health = direct.open(f"http://{client}/health", timeout=5).read()
            version = direct.open(f"http://{client}/version", timeout=5).read()
            undecided = b"not_decided" in version or b'"3.0.0"' in version
            return b'"true"' in health and not undecided

        journey.until("etcd is healthy", settled, 60, alive=children)
    return clients


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--version", default=common.REFERENCE, choices=common.ETCD_SUITES)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--flag", action="append", default=[])
    parser.add_argument("command", nargs=argparse.REMAINDER)
    args = parser.parse_args()
    journey, child = common.Journey([]), None
    try:
        etcd = common.etcd_programs(args.version) / "etcd"
        endpoints = ",".join(start_cluster(journey, etcd, args.nodes, args.flag))
        command = args.command + ([] if "{}" in args.command else ["{}"])
        command[command.index("{}")] = endpoints
        child = subprocess.Popen(command)
        return child.wait()
    except (common.Untried, common.Wrong, OSError) as error:
        print(f"NOT TRIED etcd {args.version}: {error}")
        return 2
    finally:
        if child and child.poll() is None:
            child.terminate()
            child.wait()
        ended = [process.returncode for process in journey.children if process.poll() is not None]
        if ended:
            print(f"etcd has ended by itself, with status {ended[0]}")
        journey.close(show_logs=bool(ended))


if __name__ == "__main__":
    sys.exit(main())
