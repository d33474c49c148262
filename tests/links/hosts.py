"""Hosts with slow links and slow disks. Each is a network namespace; shaper.c does the slowing."""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import mmap
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import common
from launcher import Processes, Untried

HOSTS_MAX = 5
CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000
TOOLS = {"cc": "gcc", "ip": "iproute2", "nsenter": "util-linux", "setpriv": "util-linux", "unshare": "util-linux"}


class Link(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_int64) for name in ("delay", "bytes_per_second", "loss_per_million", "bytes"))


class Disk(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_int64) for name in ("delay", "bytes_per_second", "hangs", "syncs", "bytes"))


class Control(ctypes.Structure):
    _fields_ = (("links", Link * HOSTS_MAX * HOSTS_MAX), ("disks", Disk * HOSTS_MAX))


def build_shaper(folder: Path) -> Path:
    """Checks that all tools are installed, and compiles shaper.c into `folder`."""
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    for tool, package in TOOLS.items():
        if not shutil.which(tool):
            raise Untried(f"`{tool}` is missing: install {package}")
    common.setup("cc", "-O2", "-o", folder / "shaper", Path(__file__).with_name("shaper.c"))
    return folder / "shaper"


def isolate() -> None:
    """Moves this process into an empty network namespace, so that no packet can leave the test."""
    user, group = os.geteuid(), os.getegid()
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET | (CLONE_NEWUSER if user else 0)):
        raise Untried(
            f"no network namespace ({os.strerror(ctypes.get_errno())}): run as root, or allow user namespaces"
        )
    if user:
        for name, text in ("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1"):
            Path("/proc/self", name).write_text(text)


def peer_ip(host: int) -> str:
    """The address behind the slow links."""
    return f"198.19.0.{host + 1}"


def client_ip(host: int) -> str:
    """The address that this process reaches without delay."""
    return f"198.18.{host}.2"


class Hosts:
    """Links and disks are fast at first. A process can have only one instance."""

    def __init__(self, processes: Processes, shaper: Path, count: int) -> None:
        isolate()
        # asyncio would swallow a handler's exception. The children end with this process anyway.
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            signal.signal(number, signal.SIG_DFL)
        self.processes = processes
        memory = os.memfd_create("control")
        os.ftruncate(memory, ctypes.sizeof(Control))
        control = Control.from_buffer(mmap.mmap(memory, 0))
        self.links: dict[tuple[int, int], Link] = {
            (source, target): control.links[source][target]
            for source, target in itertools.permutations(range(count), 2)
        }
        self.disks: list[Disk] = control.disks[:count]
        self._shaper = [shaper, f"/proc/{os.getpid()}/fd/{memory}"]
        self._start_helper("router", *self._shaper, "links")
        self._enter = [self._add_host(host) for host in range(count)]

    def _spawn(self, name: str, *command: object) -> subprocess.Popen[bytes]:
        return self.processes.start(name, "setpriv", "--pdeathsig", "KILL", *command)

    def _start_helper(self, name: str, *command: object) -> int:
        helper = self._spawn(name, *command)
        self.processes.until(f"{name} starts", lambda: self.processes.output(name).endswith("\n"))
        if (output := self.processes.output(name).strip()) != "ready":
            raise Untried(output)
        return helper.pid

    def _add_host(self, host: int) -> list[object]:
        """Returns the words that run a command on the new host."""
        holder = self._start_helper(f"host{host}", "unshare", "--net", "sh", "-c", "echo ready; exec sleep infinity")
        enter = ["nsenter", "--net", "--target", holder]
        outside = f"""link set tun{host} netns {holder}
            link add host{host} type veth peer name clients netns {holder}
            address add 198.18.{host}.1/24 dev host{host}
            link set host{host} up"""
        inside = f"""link set lo up
            address add {client_ip(host)}/24 dev clients
            link set clients up
            address add {peer_ip(host)}/32 dev tun{host}
            link set tun{host} txqueuelen 10000 up
            route add 198.19.0.0/24 dev tun{host} congctl cubic"""
        self.processes.run("ip", "-batch", "-", input=outside)
        self.processes.run(*enter, "ip", "-batch", "-", input=inside)
        return enter

    def start(self, host: int, *command: object) -> subprocess.Popen[bytes]:
        return self._spawn(f"node{host}", *self._enter[host], *self._shaper, "disk", host, *command)

    def set_links(self, round_trip_ms: float, mbit: float = 0, loss_percent: float = 0) -> None:
        """Bandwidth and loss apply to each direction of each link. A bandwidth of 0 means no limit."""
        for link in self.links.values():
            link.delay = int(round_trip_ms * 1e6 / 2)
            link.bytes_per_second = int(mbit * 1e6 / 8)
            link.loss_per_million = int(loss_percent * 1e4)

    def set_distance(self, host: int, round_trip_ms: float, mbit: float = 0) -> None:
        """Changes the round trip of all links of one host, and their bandwidth unless `mbit` is 0."""
        for ends, link in self.links.items():
            if host in ends:
                link.delay = int(round_trip_ms * 1e6 / 2)
                link.bytes_per_second = int(mbit * 1e6 / 8) or link.bytes_per_second

    @contextlib.contextmanager
    def at(self, host: int) -> Iterator[None]:
        """Sockets that are opened meanwhile belong to `host`, and use its slow links."""
        setns = ctypes.CDLL(None).setns
        with open("/proc/self/ns/net") as own, open(f"/proc/{self._enter[host][-1]}/ns/net") as other:
            if setns(other.fileno(), CLONE_NEWNET):
                raise Untried(f"cannot enter the network namespace of host {host}")
            try:
                yield
            finally:
                setns(own.fileno(), CLONE_NEWNET)

    def cut(self, source: int, target: int) -> None:
        """Drops all packets in one direction, until the next `set_links`."""
        self.links[source, target].loss_per_million = 1_000_000

    def set_disks(self, sync_ms: float, bytes_per_second: int = 0) -> None:
        if bytes_per_second and not all(disk.bytes for disk in self.disks):
            raise Untried("the kernel counts no written bytes: set TMPDIR to a directory on a disk")
        for disk in self.disks:
            disk.delay, disk.bytes_per_second = int(sync_ms * 1e6), bytes_per_second

    def sent(self, to: int | None = None) -> int:
        """The bytes that the links have carried, including headers."""
        return sum(link.bytes for (_, target), link in self.links.items() if to in (None, target))

    def syncs(self) -> int:
        return sum(disk.syncs for disk in self.disks)
