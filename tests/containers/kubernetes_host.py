"""The host of the Kubernetes node: namespaces and cgroups that separate it from the machine.

Every process, mount, interface and firewall rule of the cluster belongs to these namespaces, and
ends with their init process. Only the cgroups and the temporary folder need to be removed.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from launcher import Processes

NODE_NAME = "node"
NODE_ADDRESS = "10.0.0.1"
POD_RANGE = "10.244.0.0/16"
SERVICE_RANGE = "10.96.0.0/16"
API_SERVICE_ADDRESS = "10.96.0.1"
DOMAIN = "cluster.local"
CGROUPS = Path("/sys/fs/cgroup")
IS_CGROUP_V2 = (CGROUPS / "cgroup.controllers").exists()
# The kubelet either sets these for the whole machine, or refuses to start unless it reads these
# values. It reads them from files that are mounted over the real ones.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}


@dataclass
class Cgroup:
    """The cluster's cgroup in one hierarchy. `controllers` is empty in the unified hierarchy."""

    controllers: str
    mount_point: Path
    path: Path

    def create(self) -> None:
        self.path.mkdir()
        # A cpuset admits no process until it has CPUs and memory nodes.
        if "cpuset" in self.controllers.split(","):
            for name in ("cpuset.cpus", "cpuset.mems"):
                (self.path / name).write_text((self.path.parent / name).read_text())
        # By default, the whole cluster would get as much of a busy machine as one process does.
        if "cpu" in self.controllers.split(","):
            (self.path / "cpu.shares").write_text("4096")

    def move_to_child(self) -> None:
        """Empties it, so that the kubelet can pass its controllers on to the cgroups of pods."""
        child = self.path / "daemons"
        child.mkdir()
        for pid in (self.path / "cgroup.procs").read_text().split():
            (child / "cgroup.procs").write_text(pid)

    def procs(self) -> Path:
        """The file by which a daemon joins it."""
        child = self.path / "daemons"
        return (child if child.exists() else self.path) / "cgroup.procs"

    def remove(self) -> bool:
        """Raises OSError while a process is left in it."""
        for folder, _, _ in os.walk(self.path, topdown=False):
            os.rmdir(folder)
        return True


def child_cgroups(name: str) -> list[Cgroup]:
    """With cgroup v1 they are below this process's cgroups, so that the caller's limits apply."""
    if IS_CGROUP_V2:
        # A cgroup that has processes, as the caller's does, passes no controllers to its children.
        return [Cgroup("", CGROUPS, CGROUPS / name)]
    cgroups = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        mount_point = CGROUPS / (controllers.removeprefix("name=") or "unified")
        if mount_point.is_dir():
            cgroups.append(Cgroup(controllers, mount_point, mount_point / own.lstrip("/") / name))
    return cgroups


class Host:
    """The namespaces end with `processes`, with this process, or after `max_seconds`."""

    def __init__(self, processes: Processes, max_seconds: int) -> None:
        self.processes = processes
        self.folder = processes.folder
        self.kubeconfig = self.folder / "kubeconfig"
        # First on the PATH of all commands in the namespaces.
        self.bin = self.folder / "bin"
        self.bin.mkdir()
        # The script that runs its arguments in the namespaces.
        self.enter = self.folder / "enter"
        self.cgroups = child_cgroups(self.folder.name)
        self.deadline = time.monotonic() + max_seconds
        processes.env["PATH"] += ":/usr/sbin:/sbin"
        processes.cleanups.append(self._remove_cgroups)
        for cgroup in self.cgroups:
            cgroup.create()
        self._create_namespaces(max_seconds)
        if IS_CGROUP_V2:
            self.cgroups[0].move_to_child()
        self._mount_private_folders()
        self._mount_kernel_file_systems()
        self._configure_network()

    def run(self, *command: object, seconds: float = 120, stdin: str = "") -> str:
        return self.processes.run(self.enter, *command, seconds=seconds, input=stdin)

    def start(self, name: str, *command: object) -> subprocess.Popen[bytes]:
        """Starts a daemon in the namespaces and the cgroups."""
        enter_cgroup_namespace = ("nsenter", "--target=1", "--cgroup")
        return self.processes.start(name, *self._join_cgroups(), self.enter, *enter_cgroup_namespace, *command)

    def write(self, name: str, text: str) -> Path:
        file = self.folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def write_script(self, name: str, text: str) -> None:
        self.write(name, f"#!/bin/sh\n{text}\n").chmod(0o755)

    def has_expired(self) -> bool:
        return time.monotonic() >= self.deadline

    def _join_cgroups(self) -> list[str]:
        """The words before a command that is to run in the cluster's cgroups."""
        files = shlex.join(str(cgroup.procs()) for cgroup in self.cgroups)
        return ["sh", "-ec", f'for file in {files}; do echo $$ >"$file"; done; exec "$@"', "sh"]

    def _remove_cgroups(self) -> None:
        for cgroup in self.cgroups:
            self.processes.until(f"{cgroup.path} is removed", cgroup.remove, 120)

    def _create_namespaces(self, max_seconds: int) -> None:
        # `cat` ends when its input closes, so the cluster ends even if this process gets SIGKILL.
        holder = self.processes.start(
            "namespaces", *self._join_cgroups(),
            "unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--propagation=private",
            "--fork", "--kill-child", "--mount-proc",
            "tini", "--", "sh", "-c", f"echo created; exec timeout {max_seconds} cat", stdin=subprocess.PIPE,
        )
        self.processes.until(
            "the namespaces exist", lambda: "created" in self.processes.output("namespaces").split(), 60, [holder]
        )
        namespaces = f"--target={holder.pid} --net --mount --uts --ipc --pid=/proc/{holder.pid}/ns/pid_for_children"
        variables = [f"KUBECONFIG={self.kubeconfig}", f"KUBECACHEDIR={self.folder / 'cache'}"]
        variables += [f"HELM_{kind}_HOME={self.folder / 'helm'}" for kind in ("CACHE", "CONFIG", "DATA")]
        path = f'{shlex.quote(str(self.bin))}:"$PATH"'
        self.write_script(
            self.enter.name, f'exec nsenter {namespaces} env --chdir="$PWD" PATH={path} {shlex.join(variables)} "$@"'
        )

    def _mount_private_folders(self) -> None:
        """containerd, the kubelet and CNI have fixed paths in these. This also hides Docker."""
        self.run("mount", "--no-mtab", "-t", "tmpfs", "tmpfs", "/run")
        for target in ("var/lib", "var/log"):
            (self.folder / target).mkdir(parents=True)
            self.run("mount", "--bind", self.folder / target, f"/{target}")

    def _mount_kernel_file_systems(self) -> None:
        for name, value in KUBELET_SYSCTLS.items():
            self.run("mount", "--bind", self.write(f"sysctl/{name}", f"{value}\n"), f"/proc/sys/{name}")
        self.run("umount", "--lazy", "/sys")
        self.run("mount", "--read-only", "-t", "sysfs", "sysfs", "/sys")
        self.run("mount", "-t", "tmpfs", "tmpfs", CGROUPS)
        # Mounted from the cgroup namespace, a hierarchy has the cluster's cgroup as its root.
        for cgroup in self.cgroups:
            kind = ("-t", "cgroup", "-o", cgroup.controllers) if cgroup.controllers else ("-t", "cgroup2")
            self.run("nsenter", "--target=1", "--cgroup", "mount", "--mkdir", *kind, "cgroup", cgroup.mount_point)

    def _configure_network(self) -> None:
        self.run("hostname", NODE_NAME)
        # A bridge without ports holds the address, since not every kernel has dummy interfaces.
        # Services need a route before the rules of kube-proxy see their packets.
        self.run("ip", "-batch", "-", stdin=f"""
            link set lo up
            link add name node0 type bridge
            address add {NODE_ADDRESS}/32 dev node0
            link set node0 up
            route add {SERVICE_RANGE} dev node0
        """)
        files = {
            "resolv.conf": f"nameserver {NODE_ADDRESS}\nsearch default.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}\n",
            "hosts": f"127.0.0.1 localhost\n{NODE_ADDRESS} {NODE_NAME}\n",
        }
        for name, text in files.items():
            self.run("mount", "--bind", self.write(name, text), f"/etc/{name}")
