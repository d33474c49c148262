#!/usr/bin/env python3
"""Runs a command beside a new Kubernetes cluster of one node, and then removes the cluster.

    tests/containers/kubernetes.py --image target/paxos-etcd.tar kubectl get nodes

The command runs in the node's namespaces, where it reaches pods and services by address and by
name, and nothing else. KUBECONFIG is set, and `kubectl`, `helm` and `import-image ARCHIVE` are on
the PATH. The script prints how other shells can run commands there. It needs root, and has
run only with cgroup v1.

The exit status is the command's, or 124 if the time ran out, or 125 if the cluster did not start
or a signal stopped it. `tests/launcher.py` lists the variables that keep logs and extend timeouts.

The cluster does not enforce network policies, and its volumes have no size limit. It has its own
/run, /var/lib and /var/log, so the command sees neither Docker nor the machine's files there.
SIGKILL ends the cluster too, but leaves its temporary folder and its empty cgroups.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("", "etcd")]

from kubernetes_cluster import Cluster, install
from kubernetes_host import Host
from launcher import Processes, Untried, Wrong

# As in timeout(1).
TIMED_OUT = 124
NOT_TRIED = 125


def report(message: str) -> None:
    print(f"kubernetes.py: {message}", file=sys.stderr, flush=True)


def has_ended(command: subprocess.Popen[bytes]) -> bool:
    """Whether the command's whole process group has ended."""
    command.poll()
    try:
        os.killpg(command.pid, 0)
    except ProcessLookupError:
        return True
    return False


def run_command(host: Host, words: list[str]) -> int:
    # nsenter forwards no signals, so the command gets a process group that can be signalled.
    command = subprocess.Popen([str(host.enter), *words], start_new_session=True)
    try:
        status = command.wait()
    except Untried:
        # The command may have files of its own to remove before the namespaces end.
        with contextlib.suppress(ProcessLookupError, Wrong):
            os.killpg(command.pid, signal.SIGTERM)
            host.processes.until("the command ends", lambda: has_ended(command), 10)
        raise
    return status if status >= 0 else 128 - status


def run(processes: Processes, images: list[Path], words: list[str], max_seconds: int) -> int:
    with contextlib.redirect_stdout(sys.stderr):
        programs = install()
    host = Host(processes, max_seconds)
    cluster = Cluster(host, programs)
    try:
        cluster.start()
        for image in images:
            cluster.import_image(image)
        report(f"ready, with logs in {processes.folder}. From other shells: {host.enter} COMMAND...")
        return run_command(host, words)
    finally:
        if host.has_expired():
            raise TimeoutError
        for name, daemon in cluster.daemons.items():
            if daemon.poll() is not None:
                report(f"{name} ended with status {daemon.returncode}:\n{processes.output(name)[-2000:]}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--image", type=Path, action="append", default=[], metavar="ARCHIVE",
        help="imports this output of `docker save` or `packaging/image`; may be repeated",
    )
    parser.add_argument("--max-seconds", type=int, default=3600, help="ends the cluster after this time (default 3600)")
    parser.add_argument("command", nargs=argparse.REMAINDER, metavar="COMMAND...")
    given = parser.parse_args()
    words = given.command[1:] if given.command[:1] == ["--"] else given.command
    if not words:
        parser.error("a command is required")
    if given.max_seconds <= 0:
        parser.error("--max-seconds must be positive")
    for image in given.image:
        if not image.is_file():
            parser.error(f"there is no image archive {image}")
    if os.geteuid() != 0:
        report("the kubelet needs root")
        return NOT_TRIED

    processes = Processes()
    # Each probe starts a program.
    processes.pause_s = 0.5
    show_logs = False
    try:
        return run(processes, [image.resolve() for image in given.image], words, given.max_seconds)
    except TimeoutError:
        report(f"the cluster ended after --max-seconds={given.max_seconds}")
        return TIMED_OUT
    except (Untried, Wrong) as error:
        report(str(error))
        show_logs = isinstance(error, Wrong)
        return NOT_TRIED
    finally:
        # A further signal must not interrupt the cleanup.
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        with contextlib.redirect_stdout(sys.stderr):
            processes.close(show_logs)


if __name__ == "__main__":
    sys.exit(main())
