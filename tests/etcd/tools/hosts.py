"""Hosts for the members: network namespaces on one bridge, with certificates and etcd's clients."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from launcher import PATIENCE, Processes, Wrong, expect, same

Flags = dict[str, Any]
# Members run without privileges, as they do under most tools.
USER = 1001


class Network(Processes):
    """Needs network and mount namespaces of its own. `etcd` on its PATH is the server under test."""

    pause_s = 0.3

    def __init__(self, server: Path, etcd: Path) -> None:
        super().__init__()
        self.server, self.addresses = server, 0
        self.domains: dict[str, str] = {"localhost": "127.0.0.1"}
        # The flags with which etcdctl authenticates.
        self.client: Flags = {}
        self.folder.chmod(0o755)
        self.env["PATH"] = f"{self.folder}:{etcd}:{self.env['PATH']}:/usr/sbin"
        shutil.copy(server, self.folder / "etcd")
        shutil.copy(etcd / "etcd", self.folder / "real-etcd")
        for name, text in (("hosts", "127.0.0.1 localhost\n"), ("nsswitch.conf", "hosts: files\n")):
            (self.folder / name).write_text(text)
            self.run("mount", "--bind", name, f"/etc/{name}")
        self.run("ip", "link", "add", "br0", "up", "type", "bridge")
        self.cleanups.append(lambda: self.run("umount", "--lazy", "/etc/hosts", "/etc/nsswitch.conf"))
        self.cleanups.append(lambda: self.run("ip", "link", "del", "br0"))

    def hosts(self, count: int, scheme: str = "http", domain: str = "") -> list[Host]:
        return [Host(self, f"etcd-{self.addresses}", scheme, domain) for _ in range(count)]

    def certificate(self, name: str, hosts: Iterable[str] = (), ca: str | None = "ca") -> Flags:
        """Returns etcdctl's flags for a new certificate. Without a CA, it is self-signed."""

        def request(name: str, *more: str) -> None:
            self.run("openssl", "req", "-x509", "-config", "/dev/null", "-newkey", "rsa:2048", "-nodes",
                     "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", *more)
            os.chown(self.folder / f"{name}.key", USER, USER)

        if ca and not (self.folder / f"{ca}.crt").exists():
            request(ca, "-addext", "basicConstraints=critical,CA:TRUE")
        names = ",".join(f"{'IP' if host[0].isdigit() else 'DNS'}:{host}" for host in hosts)
        signed = f"-CA {ca}.crt -CAkey {ca}.key -addext extendedKeyUsage=serverAuth,clientAuth".split() if ca else []
        request(name, "-addext", "basicConstraints=CA:FALSE", *signed,
                *(["-addext", f"subjectAltName={names}"] if names else []))
        files = {"cert": f"{name}.crt", "key": f"{name}.key", "cacert": f"{ca or name}.crt"}
        return {flag: self.folder / file for flag, file in files.items()}


def tls(files: Flags, side: str = "") -> Flags:
    flags = dict(cert_file=files["cert"], key_file=files["key"], trusted_ca_file=files["cacert"], client_cert_auth=True)
    return {side + name: value for name, value in flags.items()}


def arguments(flags: Flags) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in flags.items() if value is not None]


def variables(flags: Flags) -> dict[str, str]:
    return {f"ETCD_{name.upper()}": str(value) for name, value in flags.items() if value is not None}


def yaml(flags: Flags, indent: str = "") -> str:
    def text(value: object) -> str:
        return "\n" + yaml(value, indent + "  ") if isinstance(value, dict) else f" {json.dumps(value, default=str)}\n"

    return "".join(f"{indent}{name.replace('_', '-')}:{text(it)}" for name, it in flags.items() if it is not None)


def cluster(*hosts: Host, state: str = "new") -> Flags:
    return dict(initial_cluster=",".join(f"{host.name}={host.peer}" for host in hosts), initial_cluster_state=state)


class Host:
    """A machine or a pod. Its URLs have its name within `domain`, or else its address."""

    def __init__(self, net: Network, name: str, scheme: str, domain: str) -> None:
        self.net, self.name, self.scheme, self.domain = net, name, scheme, domain and f"{name}.{domain}"
        self.home, self.data, self.starts = net.folder / name, net.folder / name / "data", 0
        self.home.mkdir()
        holder = net.start(f"{name}-namespace", "unshare", "--net", "sleep", "infinity")
        namespace = f"/proc/{holder.pid}/ns/net"
        net.until("the namespace exists", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
        self.enter = ["nsenter", f"--net={namespace}"]
        net.run(*f"ip link add v{holder.pid} up master br0 type veth peer name eth0 netns {holder.pid}".split())
        self.new_address()
        self.local = f"{scheme}://127.0.0.1:2379"
        self.tls: Flags = {}
        if scheme == "https":
            self.files = net.certificate(name, [self.domain or self.ip, "localhost", "127.0.0.1"])
            self.tls = tls(self.files) | tls(self.files, "peer_")
            net.client = net.client or net.certificate("client")

    def new_address(self) -> None:
        self.net.addresses += 1
        self.ip = f"192.0.2.{self.net.addresses}"
        self.url, self.peer = (f"{self.scheme}://{self.domain or self.ip}:{port}" for port in (2379, 2380))
        commands = f"link set lo up\nlink set eth0 up\naddr flush dev eth0\naddr add {self.ip}/24 dev eth0\n"
        self.run("ip", "-batch", "-", input=commands)
        self.net.domains[self.domain or self.name] = self.ip
        (self.net.folder / "hosts").write_text("".join(f"{ip} {name}\n" for name, ip in self.net.domains.items()))

    def flags(self, **more: object) -> Flags:
        """The flags that nearly all tools give. `None` in `more` leaves one out."""
        anywhere = self.domain and f"{self.scheme}://0.0.0.0"
        return self.tls | dict(
            name=self.name, data_dir=self.data, initial_advertise_peer_urls=self.peer, advertise_client_urls=self.url,
            listen_peer_urls=f"{anywhere}:2380" if anywhere else self.peer,
            listen_client_urls=f"{anywhere}:2379" if anywhere else f"{self.url},{self.local}") | more

    def start(self, *words: str, env: Mapping[str, str] | None = None, program: str = "etcd") -> None:
        self.starts += 1
        self.net.run("chown", "-R", f"{USER}:{USER}", self.home)
        command = [*self.enter, "setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", program, *words]
        self.process = self.net.start(f"{self.home.name}-start{self.starts}", *command, env=env, cwd=self.home)

    def start_unit(self, flags: Flags, program: str = "etcd") -> None:
        """Starts it as systemd starts a unit of `Type=notify`, without waiting."""
        path = f"{self.home}/notify{self.starts}"
        self.manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self.manager.bind(path)
        self.start(env=variables(flags) | {"NOTIFY_SOCKET": path}, program=program)

    def until_notified(self) -> None:
        self.until("READY=1", lambda: b"READY=1" in self.manager.recv(4096))

    def stop(self, how: int = signal.SIGTERM) -> None:
        self.net.stop(self.process, how, 30 * PATIENCE)

    def wipe(self) -> None:
        if self.starts:
            self.stop(signal.SIGKILL)
        shutil.rmtree(self.data, ignore_errors=True)

    def log(self) -> str:
        return self.net.output(f"{self.home.name}-start{self.starts}")

    def until(self, what: str, probe: Any) -> Any:
        try:
            return self.net.until(f"{what} at {self.name}", probe, 60, [self.process])
        except Wrong as error:
            raise Wrong(f"{error}\n{self.log()[-3000:]}") from None

    def run(self, *command: object, **options: Any) -> str:
        return self.net.run(*self.enter, *command, **options).strip()

    def curl(self, url: str, *words: str) -> str:
        return self.run("curl", "-sS", "--fail-with-body", "--max-time", 5 * PATIENCE, *words, url)

    def ctl(self, words: str, input: str = "", **flags: object) -> str:
        usual = dict(endpoints=self.local, dial_timeout=f"{5 * PATIENCE}s", command_timeout=f"{5 * PATIENCE}s")
        return self.run("etcdctl", *words.split(), *arguments(usual | self.net.client | flags), input=input)

    def retry(self, words: str) -> str:
        return str(self.until(f"`{words}`", lambda: self.ctl(words) or "done"))

    def member_id(self, other: Host) -> str:
        return next((line.split(",")[0] for line in self.retry("member list").splitlines() if other.peer in line), "")

    def add(self, other: Host, more: str = "") -> Flags:
        """Adds a member, and returns the flags that etcdctl prints for it."""
        printed = self.retry(f"member add {other.name} --peer-urls={other.peer} {more}")
        return {name.lower(): value for name, value in re.findall(r'ETCD_(INITIAL_CLUSTER\w*)="(.*)"', printed)}

    def remove(self, other: Host, at: Host | None = None) -> None:
        command = f"member remove {self.member_id(other)}"
        self.until("the removal", lambda: not self.member_id(other) or (at or self).ctl(command))

    def restore(self, *members: Host, snapshot: str = "backup.db", **more: object) -> None:
        self.wipe()
        flags = dict(name=self.name, data_dir=self.data, initial_advertise_peer_urls=self.peer,
                     initial_cluster=cluster(*members)["initial_cluster"])
        try:
            self.run("etcdutl", "snapshot", "restore", snapshot, *arguments(flags | more))
        except Wrong as error:
            raise Wrong(f"etcdutl refuses {snapshot}: {error}") from None


def serving(*hosts: Host, value: str = "v") -> None:
    """Waits until exactly these hosts are the voters, take writes, and have `value` in the key `k`."""
    for host in hosts:
        host.retry("put probe 1")
        same(host.retry("get k --print-value-only"), value, f"the value at {host.name}")

    def has_members() -> bool:
        members = [line.split(", ") for line in hosts[0].ctl("member list").splitlines()]
        expect(sorted((it[2], it[5]) for it in members) == sorted((it.name, "false") for it in hosts), str(members))
        return True

    hosts[0].until("the expected members", has_members)
