#!/usr/bin/env python3
"""kubeadm builds a control plane of three machines on the image of `packaging/image`.

A machine is a network namespace, and a root directory with the unpacked layers. This script plays
the kubelet: it runs the commands and the probes of the manifests that kubeadm writes. It needs root.
"""

import hashlib
import io
import json
import os
import shutil
import signal
import sys
import tarfile

import common
from common import expect, same
from launcher import PROGRAMS, ROOT
from use_kubernetes import VERSION

API = "kubeadm.k8s.io/v1beta4"
PKI = "/etc/kubernetes/pki"
SHARED = ("ca.crt", "ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt", "front-proxy-ca.key", "etcd/ca.crt",
          "etcd/ca.key")
CERTIFICATE = (f"--cert={PKI}/etcd/healthcheck-client.crt", f"--key={PKI}/etcd/healthcheck-client.key")
GET = "import sys, urllib.request as u; print(u.build_opener(u.ProxyHandler({})).open(sys.argv[1]).read().decode())"


def unpack(image, root):
    """Returns the variables of the image."""
    with tarfile.open(image) as tar:

        def blob(named):
            data = tar.extractfile("blobs/" + named["digest"].replace(":", "/")).read()
            same((f"sha256:{hashlib.sha256(data).hexdigest()}", len(data)), (named["digest"], named["size"]), "a blob")
            return data

        manifest = json.loads(blob(json.load(tar.extractfile("index.json"))["manifests"][0]))
        for layer in manifest["layers"]:
            with tarfile.open(fileobj=io.BytesIO(blob(layer))) as files:
                files.extractall(root)
        return json.loads(blob(manifest["config"]))["config"]["Env"]


class Machine:
    def __init__(self, j, number, programs):
        self.j, self.name, self.address, self.bin = j, f"cp{number}", f"192.0.2.{number}", programs
        self.root = j.folder / self.name
        self.variables = unpack(j.folder / "image.tar", self.root)
        holder = j.start(f"{self.name}-namespace", "unshare", "--net", "sleep", "3600")
        own = os.readlink("/proc/self/ns/net")
        j.until("the namespace exists", lambda: os.readlink(f"/proc/{holder.pid}/ns/net") != own)
        self.enter = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        j.run("ip", "link", "add", "name", self.name, "type", "veth", "peer", "name", "eth0", "netns", holder.pid)
        j.run("ip", "link", "set", self.name, "master", "br0", "up")
        for words in ("link set lo up", f"addr add {self.address}/24 dev eth0", "link set eth0 up",
                      "route add default via 192.0.2.254"):
            j.run(*self.enter, "ip", *words.split())

    def file(self, path):
        return self.root / path.lstrip("/")

    def configure(self, *documents):
        self.file("kubeadm.yaml").write_text("\n---\n".join(json.dumps({"apiVersion": API, **it}) for it in documents))

    def own(self):
        return {"name": self.name, "criSocket": "unix:///none"}, {"advertiseAddress": self.address}

    def kubeadm(self, words):
        return [*self.enter, self.bin / "kubeadm", f"--rootfs={self.root}", *words.split(), "--config=/kubeadm.yaml"]

    def pod(self, name):
        file = self.file(f"/etc/kubernetes/manifests/{name}.yaml")
        return json.loads(self.j.run(self.bin / "kubectl", "label", "--local", "-f", file, "-ojson", "read=yes"))

    def contained(self, *command):
        mount = 'mkdir -p "$0/proc" "$0/dev" && mount --rbind /proc "$0/proc" && mount --rbind /dev "$0/dev"'
        chroot = ["env", "-i", *self.variables, shutil.which("chroot", path="/usr/sbin:/usr/bin"), self.root]
        return [*self.enter, "unshare", "--mount", "sh", "-c", f'{mount} && exec "$@"', self.root, *chroot, *command]

    def start_etcd(self):
        self.container = self.pod("etcd")["spec"]["containers"][0]
        self.etcd = self.j.start(f"{self.name}-etcd", *self.contained(*self.container["command"]))

    def probe(self, kind, **options):
        asked = self.container[kind]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container.get("ports", [])}
        url = f"http://{asked['host']}:{ports.get(asked['port'], asked['port'])}{asked['path']}"
        return self.j.run(*self.enter, sys.executable, "-c", GET, url, **options)

    def until_ready(self):
        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            self.j.until(f"{kind} of {self.name} passes", lambda kind=kind: self.probe(kind), alive=[self.etcd])

    def etcdctl(self, *words, certificate=CERTIFICATE, **options):
        trust = ("--endpoints=https://127.0.0.1:2379", f"--cacert={PKI}/etcd/ca.crt", "--command-timeout=3s")
        return self.j.run(*self.contained("etcdctl", *trust, *certificate, *words), **options)

    def start_api_server(self):
        command = self.pod("kube-apiserver")["spec"]["containers"][0]["command"]
        flags = [flag.replace("=/etc/", f"={self.root}/etc/") for flag in command[1:]]
        server = self.j.start(f"{self.name}-apiserver", *self.enter, self.bin / command[0], *flags)
        self.j.until("the API server is ready", lambda: self.kubectl("get", "--raw=/readyz"), 120, [server])

    def kubectl(self, *words, **options):
        config = f"--kubeconfig={self.j.folder}/cp1/etc/kubernetes/super-admin.conf"
        return self.j.run(self.bin / "kubectl", config, f"--server=https://{self.address}:6443", *words, **options)

    def mirror_pod(self, at):
        """kubeadm finds the members by these."""
        pod = self.pod("etcd")
        pod["metadata"]["name"], pod["spec"]["nodeName"] = f"etcd-{self.name}", self.name
        pod["metadata"]["annotations"]["kubernetes.io/config.mirror"] = "1"
        self.j.until("the pod is made", lambda: at.kubectl("create", "-f-", input=json.dumps(pod)))

    def members(self):
        listed = json.loads(self.etcdctl("member", "list", "-wjson"))["members"]
        return {it.get("name"): (it["peerURLs"], it.get("clientURLs"), it.get("isLearner", False)) for it in listed}


def join(j, machine, first):
    machine.file(f"{PKI}/etcd").mkdir(parents=True, exist_ok=True)
    for name in SHARED:
        shutil.copy(first.file(f"{PKI}/{name}"), machine.file(f"{PKI}/{name}"))
    for name in ("discovery.conf", "etc/kubernetes/admin.conf"):
        shutil.copy(first.file("/etc/kubernetes/admin.conf"), machine.file(name))
    registration, endpoint = machine.own()
    machine.configure({
        "kind": "JoinConfiguration", "nodeRegistration": registration, "controlPlane": {"localAPIEndpoint": endpoint},
        "discovery": {"file": {"kubeConfigPath": "/discovery.conf"}},
    })
    for phase in ("certs", "control-plane"):
        j.run(*machine.kubeadm(f"join phase control-plane-prepare {phase}"), seconds=30)
    manifest = machine.file("/etc/kubernetes/manifests/etcd.yaml")
    manifest.unlink(missing_ok=True)
    joining = j.start(f"{machine.name}-join", *machine.kubeadm("join phase etcd-join"))
    j.until("kubeadm writes the manifest", manifest.exists, 60, [joining])
    machine.start_etcd()
    same(j.finish(joining, 120), 0, "the exit status of kubeadm join")
    machine.until_ready()


def travel(j):
    j.env["PATH"] += ":/usr/sbin"
    tools = common.etcd_programs(common.REFERENCE)
    kubernetes = (f"kubernetes-server={VERSION}", f"kubernetes-client={VERSION}")
    programs = common.conda(f"kubernetes-{VERSION}", *kubernetes) / "bin"
    if os.environ.get("HAS_OWN_NETWORK") != str(os.getpid()):
        j.close(show_logs=False)
        os.execvp("unshare", ["unshare", "--net", "env", f"HAS_OWN_NETWORK={os.getpid()}", sys.executable, __file__])
    for words in ("link add name br0 type bridge", "addr add 192.0.2.254/24 dev br0", "link set br0 up"):
        j.run("ip", *words.split())

    j.step("the image is built and unpacked")
    j.run(ROOT / "packaging/image", "--binaries", PROGRAMS, "--output", "image.tar",
          "--etcdctl", tools / "etcdctl", "--etcdutl", tools / "etcdutl", seconds=300)
    first, second, third = machines = [Machine(j, number, programs) for number in (1, 2, 3)]
    expect(j.run(*first.contained("etcd", "--version")).startswith(f"etcd Version: {common.CLAIMED}\n"), "--version")
    j.run(*first.contained("etcdutl", "version"))

    j.step("kubeadm init: the manifest runs, and its probes pass")
    cluster = {"kind": "ClusterConfiguration", "kubernetesVersion": VERSION, "controlPlaneEndpoint": first.address}

    def as_the_first(machine):
        registration, endpoint = machine.own()
        machine.configure(
            {"kind": "InitConfiguration", "nodeRegistration": registration, "localAPIEndpoint": endpoint}, cluster)

    as_the_first(first)
    for phase in ("certs all", "kubeconfig all", "etcd local", "control-plane apiserver"):
        j.run(*first.kubeadm(f"init phase {phase}"))
    first.start_etcd()
    first.until_ready()

    j.step("kube-apiserver serves, and a client without a certificate reads nothing")
    first.start_api_server()
    j.until("a secret is made", lambda: first.kubectl("create", "secret", "generic", "one", "--from-literal=a=hidden"))
    expect("hidden" in first.etcdctl("get", "/registry/secrets/default/one", errors="replace"), "the secret is stored")
    first.etcdctl("get", "/registry/secrets/default/one", certificate=(), fails="context deadline exceeded")
    for phase in ("upload-config kubeadm", "bootstrap-token"):
        j.run(*first.kubeadm(f"init phase {phase}"))
    kubelet = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}
    first.kubectl("-nkube-system", "create", "cm", "kubelet-config", f"--from-literal=kubelet={json.dumps(kubelet)}")
    first.mirror_pod(first)

    for machine in (second, third):
        j.step(f"kubeadm join: {machine.name} becomes a learner, and then a voter")
        join(j, machine, first)
        machine.mirror_pod(first)
    wanted = {it.name: ([f"https://{it.address}:2380"], [f"https://{it.address}:2379"], False) for it in machines}
    for machine in machines:
        j.until("all members have names and URLs", lambda at=machine: same(at.members(), wanted, "members") is None)
    third.start_api_server()
    third.kubectl("get", "secret", "one")

    j.step("as after kubeadm upgrade, each manifest names only its own member; each restarts")
    for machine in machines:
        as_the_first(machine)
        j.run(*machine.kubeadm("init phase etcd local"))
        j.stop(machine.etcd)
        same(machine.etcd.returncode, 0, "the exit status after SIGTERM")
        machine.start_etcd()
        machine.until_ready()
        same(machine.members(), wanted, "members")

    j.step("a wiped member is fenced, and founds no second cluster")
    j.stop(second.etcd, signal.SIGKILL)
    shutil.rmtree(second.file("/var/lib/etcd/member"))
    second.start_etcd()
    j.until("it is fenced", lambda: "fenced" in j.output("cp2-etcd"), alive=[second.etcd])
    second.probe("readinessProbe", fails="503")
    second.etcdctl("put", "split", "brain", fails="Error")
    j.until("the others go on", lambda: third.kubectl("create", "configmap", "later"))

    j.step("it is removed, and joins again")
    j.stop(second.etcd)
    old = next(line for line in first.etcdctl("member", "list").splitlines() if ", cp2," in line)
    first.etcdctl("member", "remove", old.split(",")[0])
    first.kubectl("-nkube-system", "delete", "pod", "etcd-cp2", "--force")
    shutil.rmtree(second.file("/var/lib/etcd/member"))
    join(j, second, first)
    expect("later" in second.etcdctl("get", "/registry/configmaps/default/", "--prefix", "--keys-only"), "it has all")


if __name__ == "__main__":
    common.main("kubeadm", travel, own_cluster=True)
