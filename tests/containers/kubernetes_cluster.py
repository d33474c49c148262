"""Installs, configures and starts the programs of a Kubernetes cluster with one node.

All are ordinary processes of the host in `kubernetes_host.py`, so only pods need images. They and
the user share one self-signed certificate, which makes each of them an administrator.
"""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import common
import kubernetes_pause
import kubernetes_volumes
from kubernetes_host import API_SERVICE_ADDRESS, DOMAIN, NODE_ADDRESS, NODE_NAME, POD_RANGE, SERVICE_RANGE, Host
from launcher import ROOT, TARGET

# Kubernetes 1.34 runs on containerd 1.6, which Debian 12 has, and accepts cgroup v1 by default.
KUBERNETES = "1.34.3"
HELM = "4.2.0"
COREDNS = "1.8.4"
# Program -> its Debian package. Docker's own packages have some of them under other names.
DEBIAN_PACKAGES = {
    "containerd": "containerd", "runc": "runc", "iptables": "iptables", "ip": "iproute2", "tini": "tini",
    "openssl": "openssl", "gcc": "gcc",
}
CNI_PLUGINS = "/usr/lib/cni"
CONTAINERD_SOCKET = "/run/kubernetes-containerd.sock"
API_SERVER = f"https://{NODE_ADDRESS}:6443"
START_TIMEOUT_S = 300


def install() -> list[Path]:
    """Returns the programs that the machine's PATH does not have."""
    missing = [
        package for program, package in DEBIAN_PACKAGES.items()
        if not shutil.which(program) and not shutil.which(program, path="/usr/sbin")
    ]
    common.setup(ROOT / ".ci/install", "containernetworking-plugins", "libc6-dev", *missing)
    common.CACHE = TARGET.resolve() / "kubernetes"
    packages = [f"kubernetes-{part}={KUBERNETES}" for part in ("server", "node", "client")]
    packages += [f"kubernetes-helm={HELM}", f"coredns={COREDNS}"]
    conda = common.conda(f"kubernetes-{KUBERNETES}-helm-{HELM}-coredns-{COREDNS}", *packages)
    return [*(conda / "bin").iterdir(), common.etcd_programs() / "etcd"]


class Cluster:
    def __init__(self, host: Host, programs: list[Path]) -> None:
        self.host = host
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}
        self.certificate = host.folder / "tls.crt"
        self.key = host.folder / "tls.key"
        for program in programs:
            (host.bin / program.name).symlink_to(program)
        import_image = ["ctr", f"--address={CONTAINERD_SOCKET}", "--namespace=k8s.io", "images", "import"]
        host.write_script("bin/import-image", f'exec {shlex.join(import_image)} "$@"')

    def start(self) -> None:
        """Returns when the cluster can run pods with volumes, and resolves service names."""
        self._write_credentials()
        self._start_api_server()
        self._start_containerd()
        self._wait_for("containerd answers", "ctr", f"--address={CONTAINERD_SOCKET}", "version")
        self.import_image(kubernetes_pause.build(self.host.processes))
        self._wait_for("the API server is ready", "kubectl", "get", "--raw=/readyz")
        self._start_controllers()
        self._start_kubelet()
        self._start_kube_proxy()
        self._start_dns()
        self._start_provisioner()
        self._wait_for("the node is ready", "kubectl", "wait", "--for=condition=Ready", f"node/{NODE_NAME}")
        self._wait_for("pods have a service account", "kubectl", "get", "serviceaccount/default")
        by_name = f"--server=https://kubernetes.default.svc.{DOMAIN}"
        self._wait_for("DNS and services work", "kubectl", by_name, "--request-timeout=5s", "get", "--raw=/readyz")

    def import_image(self, archive: Path) -> None:
        self.host.run("import-image", archive, seconds=600)

    def _start(self, program: str, *arguments: object) -> None:
        self.daemons[program] = self.host.start(program, program, *arguments)

    def _wait_for(self, what: str, *command: object) -> None:
        self.host.processes.until(what, lambda: self.host.run(*command), START_TIMEOUT_S, self.daemons.values())

    def _write_credentials(self) -> None:
        names = f"IP:{NODE_ADDRESS},IP:{API_SERVICE_ADDRESS}"
        names += f",DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.{DOMAIN}"
        self.host.run(
            "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "30",
            "-subj", "/O=system:masters/CN=admin", "-addext", f"subjectAltName={names}",
            "-keyout", self.key, "-out", self.certificate,
        )
        cluster = {"server": API_SERVER, "certificate-authority": str(self.certificate)}
        user = {"client-certificate": str(self.certificate), "client-key": str(self.key)}
        self.host.kubeconfig.touch(0o600)
        self.host.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": user}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        }))

    def _start_api_server(self) -> None:
        # etcd keeps its data in memory, and leaves the usual ports to `kubectl port-forward`.
        etcd = "http://127.0.0.1:4001"
        self._start(
            "etcd", "--data-dir=/run/etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
            "--listen-peer-urls=http://127.0.0.1:7001",
        )
        self._start(
            "kube-apiserver", f"--etcd-servers={etcd}", f"--advertise-address={NODE_ADDRESS}",
            f"--service-cluster-ip-range={SERVICE_RANGE}", "--authorization-mode=RBAC",
            f"--tls-cert-file={self.certificate}", f"--tls-private-key-file={self.key}",
            f"--client-ca-file={self.certificate}", f"--kubelet-certificate-authority={self.certificate}",
            f"--kubelet-client-certificate={self.certificate}", f"--kubelet-client-key={self.key}",
            "--kubelet-preferred-address-types=InternalIP",
            f"--service-account-key-file={self.certificate}", f"--service-account-signing-key-file={self.key}",
            f"--service-account-issuer=https://kubernetes.default.svc.{DOMAIN}",
        )

    def _start_controllers(self) -> None:
        # On a busy machine, a late renewal would end a leader, and a late heartbeat evict all pods.
        shared = (f"--kubeconfig={self.host.kubeconfig}", "--leader-elect=false", "--secure-port=0")
        self._start(
            "kube-controller-manager", *shared, "--node-monitor-grace-period=1h", f"--root-ca-file={self.certificate}",
            f"--service-account-private-key-file={self.key}", "--flex-volume-plugin-dir=/var/lib/flex-volumes",
        )
        self._start("kube-scheduler", *shared)

    def _start_containerd(self) -> None:
        # Each pod has a routed link to the node, so no setting for bridged traffic is needed.
        addresses = {"type": "host-local", "subnet": POD_RANGE, "routes": [{"dst": "0.0.0.0/0"}]}
        network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
        cni = self.host.write("cni/pods.conflist", json.dumps(network)).parent
        config = self.host.write("containerd.toml", f"""
            version = 2
            # This plugin would write to /opt.
            disabled_plugins = ["io.containerd.internal.v1.opt"]
            [grpc]
            address = "{CONTAINERD_SOCKET}"
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{kubernetes_pause.IMAGE}"
            # Lowering a score needs CAP_SYS_RESOURCE, and would favour pods over other work.
            restrict_oom_score_adj = true
            # A profile would stay loaded in the machine's kernel.
            disable_apparmor = true
            [plugins."io.containerd.grpc.v1.cri".cni]
            bin_dir = "{CNI_PLUGINS}"
            conf_dir = "{cni}"
        """)
        self._start("containerd", f"--config={config}")

    def _start_kubelet(self) -> None:
        config = self.host.write("kubelet.json", json.dumps({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{CONTAINERD_SOCKET}", "runtimeRequestTimeout": "10m",
            "tlsCertFile": str(self.certificate), "tlsPrivateKeyFile": str(self.key),
            "authentication": {"x509": {"clientCAFile": str(self.certificate)}},
            "clusterDNS": [NODE_ADDRESS], "clusterDomain": DOMAIN, "resolvConf": "",
            "volumePluginDir": "/var/lib/flex-volumes",
            "cgroupDriver": "cgroupfs", "protectKernelDefaults": True, "failSwapOn": False, "oomScoreAdj": 0,
            # The machine's disk may be nearly full, and a deleted image cannot be pulled again.
            "evictionHard": {"nodefs.available": "0%"}, "imageGCHighThresholdPercent": 100,
            # Changed secrets and config maps reach their volumes after this time.
            "syncFrequency": "10s",
        }))
        self._start(
            "kubelet", f"--config={config}", f"--kubeconfig={self.host.kubeconfig}", f"--node-ip={NODE_ADDRESS}"
        )

    def _start_kube_proxy(self) -> None:
        # With zeros, it leaves the settings of conntrack alone. Some apply to the whole machine.
        self._start(
            "kube-proxy", f"--kubeconfig={self.host.kubeconfig}", "--proxy-mode=iptables",
            f"--cluster-cidr={POD_RANGE}", "--oom-score-adj=0", "--conntrack-max-per-core=0",
            "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0",
        )

    def _start_dns(self) -> None:
        # Without the cache plugin, answers follow the EndpointSlices at once.
        config = self.host.write("Corefile", f"""
            {DOMAIN} in-addr.arpa {{
                bind {NODE_ADDRESS}
                errors
                kubernetes {{
                    kubeconfig {self.host.kubeconfig} test
                    pods insecure
                }}
            }}
            . {{
                bind {NODE_ADDRESS}
                template ANY ANY {{
                    rcode NXDOMAIN
                }}
            }}
        """)
        self._start("coredns", "-conf", config)

    def _start_provisioner(self) -> None:
        self.host.run("kubectl", "create", "--filename=-", stdin=json.dumps(kubernetes_volumes.STORAGE_CLASS))
        self.daemons["provisioner"] = self.host.start(
            "provisioner", sys.executable, kubernetes_volumes.__file__,
            API_SERVER, self.certificate, self.key, self.host.folder / "volumes",
        )
