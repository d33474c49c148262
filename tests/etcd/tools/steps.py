"""What each deployment tool does with etcd, step by step.

A tool is a generator that yields the name and the result of each step once it is over. A step that
fails in an unexpected way raises `Wrong`, and ends the tool.
"""

from __future__ import annotations

import base64
import json
import re
import shutil
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import common
from hosts import Flags, Host, Network, arguments, cluster, serving, tls, variables, yaml
from launcher import PATIENCE, ROOT, Wrong, expect, same

WORKS, NEEDS, FAILS = "works", "needs", "doesn't work"
ETCD_REFUSES = "failed to open database"
Steps = Iterator[tuple[str, str]]


def attempt(step: Callable[[], object], error: str, with_setting: Callable[[], object] | None = None) -> str:
    """The result of a step that may fail, but only with a message that matches `error`."""
    try:
        step()
        return WORKS
    except Wrong as failure:
        if not re.search(error, str(failure)):
            raise
    if with_setting:
        with_setting()
    return NEEDS if with_setting else FAILS


def version_of(net: Network) -> str:
    """etcd may be any release that ETCD_USERS_ETCD names."""
    return net.run("real-etcd", "--version").split()[2] if net.server.name == "etcd" else common.CLAIMED


def kubeadm(net: Network) -> Steps:
    env = dict(ETCD_USERS_PROGRAMS=str(net.server.parent), ETCD_USERS_PATIENCE=str(PATIENCE),
               ETCD_USERS_ETCD=str(common.etcd_programs(common.REFERENCE)), XDG_CACHE_HOME=str(common.CACHE.parent))
    net.run(ROOT / "tests/etcd/kubeadm.py", env=env, seconds=1200)
    for step in ("init", "join", "restart with a rewritten manifest", "replace a wiped member"):
        yield step, WORKS


def kind(net: Network) -> Steps:
    (host,) = net.hosts(1, "https")

    def start(program: str = "etcd") -> None:
        flags = host.flags(**cluster(host), listen_metrics_urls="http://127.0.0.1:2381", snapshot_count=10000)
        host.start(*arguments(flags), program=program)
        host.until("the readiness probe", lambda: host.curl("http://127.0.0.1:2381/readyz"))

    start("real-etcd")
    host.retry(f"put k v --lease={host.retry('lease grant 3600').split()[1]}")
    before = json.loads(host.ctl("get k -wjson"))["kvs"]
    host.stop()
    start()
    same(json.loads(host.ctl("get k -wjson"))["kvs"], before, "the key with its revisions and lease")
    serving(host)
    yield "swap the binary", WORKS

    host.stop(signal.SIGKILL)
    host.new_address()
    start()
    serving(host)
    yield "restart at a new address", WORKS

    def by_snapshot() -> None:
        host.restore(host)
        start("real-etcd")

    host.ctl("put k later")
    host.ctl("snapshot save backup.db")
    host.stop()
    result = attempt(lambda: start("real-etcd"), ETCD_REFUSES, by_snapshot)
    serving(host, value="later")
    yield "swap back to etcd", result


def kubespray(net: Network) -> Steps:
    a, b, c, d = net.hosts(4, "https")

    def start(members: Flags, *hosts: Host) -> None:
        for host in hosts:
            host.start_unit(host.flags(
                **members, initial_cluster_token="k8s_etcd", heartbeat_interval=250, election_timeout=5000, proxy="off",
                metrics="basic", auto_compaction_retention=8, quota_backend_bytes=2 << 30, snapshot_count=100000))
        for host in hosts:
            host.until_notified()

    expect(version_of(net) in a.run("etcd", "--version"), "the version")
    start(cluster(a, b, c), a, b, c)
    a.ctl("put k v")
    a.retry("endpoint status --cluster")
    a.retry("endpoint health --cluster")
    yield "install", WORKS

    start(a.add(d), d)
    serving(a, b, c, d)
    a.remove(d)
    d.wipe()
    serving(a, b, c)
    yield "add and remove a member", WORKS

    for host in (a, b, c):
        host.run("etcdctl", "backup", f"--data-dir={host.data}", f"--backup-dir={host.home}/v2",
                 env={"ETCDCTL_API": "2"})
        host.ctl("snapshot save backup.db")
        host.stop()
        start(cluster(a, b, c, state="existing"), host)
    serving(a, b, c)
    yield "back up and restart for an upgrade", WORKS

    a.ctl("put k last")
    b.wipe()
    c.wipe()
    a.ctl("snapshot save backup.db", command_timeout=None)
    a.restore(a, initial_cluster_token="k8s_etcd")
    start(cluster(a, state="existing"), a)
    for host in (b, c):
        start(a.add(host), host)
    serving(a, b, c, value="last")
    yield "recover a lost quorum", WORKS


def bitnami(net: Network) -> Steps:
    pods = a, b, c = net.hosts(3, domain="etcd-headless.default.svc.cluster.local")
    token = f"jwt,priv-key={net.certificate('jwt')['key']},sign-method=RS256,ttl=10m"
    stranger = ("the member has been permanently removed from the cluster|ignored streaming request; ID mismatch"
                '|"error":"cluster ID mismatch"')

    def start(pod: Host, **more: object) -> None:
        flags = pod.flags(**cluster(*pods), initial_cluster_token="etcd-cluster-k8s", auth_token=token, on_k8s="yes")
        pod.start(env=variables(flags | more | {"bcrypt_cost": 4}))

    def is_member(pod: Host) -> bool:
        """The image starts a member on its old data, and learns from the log whether to wipe it."""
        pod.stop()
        pod.run("chmod", "-R", "700", pod.data)
        start(pod)
        signs = f"established TCP streaming connection with remote peer|{stranger}"
        net.until("a log line ends the trial start", lambda: re.search(signs, pod.log()), 60)
        pod.stop()
        return not re.search(stranger, pod.log())

    def rejoin(pod: Host) -> None:
        pod.wipe()
        a.remove(pod)
        members = a.add(pod)
        pod.data.mkdir()
        (pod.data / "new_member_envs").write_text(str(members))
        start(pod, **members)
        serving(*pods)

    for pod in pods:
        start(pod)
    a.retry("put k v")
    at_peer_port = attempt(lambda: a.ctl("member list", endpoints=a.peer), "deadline exceeded")
    expect("Authentication Status: false" in a.ctl("auth status"), "the status")
    a.ctl("user add root --interactive=false", input="secret\n")
    a.ctl("user grant-role root root")
    a.ctl("auth enable")
    same(attempt(lambda: a.ctl("get k"), "user name is empty"), FAILS, "a read without the password")
    net.client = {"user": "root:secret"}
    a.stop()
    start(a)
    serving(*pods)
    yield "install with a root password", WORKS
    yield "run etcdctl at the peer URLs", at_peer_port

    expect(is_member(c), "the image would wipe a member")
    start(c, initial_cluster_state="existing")
    serving(*pods)
    yield "restart a pod", WORKS

    c.stop()
    a.remove(c)
    expect(not is_member(c), "the image would keep a removed member")
    rejoin(c)
    yield "scale down, and up on the old volume", WORKS

    rejoin(b)
    yield "replace a lost volume", WORKS

    a.ctl("snapshot save backup.db")
    a.ctl("put k lost")
    for pod in pods:
        pod.restore(*pods, initial_cluster_token="etcd-cluster-k8s")
    for pod in pods:
        start(pod)
    serving(*pods)
    yield "back up and restore", WORKS

    for pod in pods:
        pod.wipe()
    a.local, made = "https://127.0.0.1:2379", a.data / "fixtures/client"
    start(a, **cluster(a), auto_tls="true", listen_client_urls=a.local, advertise_client_urls=a.local)
    net.client = dict(insecure_transport="false", insecure_skip_tls_verify="true")
    a.retry("endpoint health")
    yield "probe with automatic TLS", attempt(
        lambda: a.ctl("endpoint health", cert=made / "cert.pem", key=made / "key.pem"), "no such file")


def stateful_set(net: Network) -> Steps:
    a, b, c, d = net.hosts(4, domain="etcd")

    def start(members: Flags, *pods: Host, program: str = "etcd") -> None:
        for pod in pods:
            pod.start(*arguments(pod.flags(**members, wal_dir=pod.data / "wal", initial_cluster_token="etcd-default",
                                           listen_metrics_urls="http://0.0.0.0:8080")), program=program)
        for pod in pods:
            pod.until("the readiness probe", lambda pod=pod: pod.curl(f"http://{pod.ip}:8080/readyz"))
            pod.curl(f"http://{pod.ip}:8080/livez")

    start(cluster(a, b, c), a, b, c)
    a.retry("put k v")
    yield "install and probe", WORKS

    for pod in (c, b, a):
        pod.stop()
        pod.new_address()
        start(cluster(a, b, c), pod)
    serving(a, b, c)
    yield "rolling restart at new addresses", WORKS

    start(a.add(d), d)
    serving(a, b, c, d)
    a.remove(d)
    serving(a, b, c)
    yield "scale up and down", WORKS

    for pod in (a, b, c, d):
        pod.wipe()
    pods = net.hosts(3, "https", "etcd")
    names = ["127.0.0.1", *(pod.domain for pod in pods)]
    net.client, peers = (net.certificate(name, names, ca=None) for name in ("etcd-client", "etcd-server"))
    members = cluster(*pods) | tls(net.client) | tls(peers, "peer_")
    start(members, *pods)
    pods[0].retry("put k v")
    serving(*pods)
    yield "install with self-signed certificates", WORKS

    for pod in pods:
        pod.wipe()
    start(cluster(a, b, c), a, b, c, program="real-etcd")
    c.stop()
    yield "rolling update from etcd", attempt(lambda: start(cluster(a, b, c), c), "left untouched")


def k0s(net: Network) -> Steps:
    a, b, c = net.hosts(3, "https")
    peers = {host: tls(net.certificate(host.ip, [host.ip]), "peer_") for host in (a, b, c)}
    token = f"jwt,pub-key={a.files['cert']},priv-key={a.files['key']},sign-method=RS512,ttl=10m"

    def start(host: Host) -> None:
        members = {} if host is a or (host.data / "member/snap/db").is_file() else a.add(host)
        host.start(*arguments(host.flags(
            **members, **peers[host], listen_client_urls=host.local, advertise_client_urls=host.local, auth_token=token,
            tls_min_version="TLS1.2", cipher_suites="TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", enable_pprof="false")))
        host.retry("get health")

    for host in (a, b, c):
        start(host)
    a.retry("put k v")
    serving(a, b, c)
    yield "install and join", WORKS

    for host in (a, c):
        host.stop()
        start(host)
    serving(a, b, c)
    yield "restart a controller", WORKS

    a.remove(c, at=c)
    serving(a, b)
    yield "leave", WORKS

    a.ctl("snapshot save backup.db")
    b.wipe()
    c.wipe()
    a.restore(a)
    start(a)
    start(b)
    serving(a, b)
    yield "back up and restore", WORKS


def rke2(net: Network) -> Steps:
    a, b, c = net.hosts(3, "https")
    peers = {host: net.certificate(f"{host.name}-peer", [host.ip, "127.0.0.1"], "peer-ca") for host in (a, b, c)}

    def start(host: Host, **more: object) -> None:
        flags = host.flags(
            **dict.fromkeys(host.tls), client_transport_security=tls(host.files), heartbeat_interval=500,
            peer_transport_security=tls(peers[host]), listen_peer_urls=f"https://127.0.0.1:2380,{host.peer}",
            listen_client_http_urls="https://127.0.0.1:2382", listen_metrics_urls="http://127.0.0.1:2381",
            election_timeout=5000, logger="zap", log_outputs=["stderr"], experimental_initial_corrupt_check=True)
        host.data.mkdir(exist_ok=True)
        (host.data / "name").write_text(host.name)
        (host.data / "config").write_text(yaml(flags | more))
        host.start(f"--config-file={host.data}/config")
        host.retry("endpoint status")

    def join(host: Host) -> None:
        start(host, **a.add(host, "--learner"), initial_advertise_peer_urls=None)
        a.retry(f"member promote {a.member_id(host)}")
        host.retry("defrag")
        host.retry("alarm list")

    def reset(name: str) -> None:
        a.name = name
        start(a, **cluster(a), force_new_cluster=True, listen_peer_urls="https://127.0.0.1:2380",
              listen_client_urls=a.local, advertise_client_urls=a.local)
        serving(a)
        expect(a.member_id(a), "the member has another peer URL")
        a.stop()
        start(a, **cluster(a))
        join(b)
        serving(a, b)

    start(a, **cluster(a))
    a.retry("put k v")
    join(b)
    join(c)
    serving(a, b, c)
    yield "install and join", WORKS

    c.stop()
    expect((c.data / "member/wal").is_dir(), "RKE2 would take the member for a new one")
    start(c, **cluster(a, b, c, state="existing"), initial_advertise_peer_urls=None)
    serving(a, b, c)
    yield "restart a server that has joined", WORKS

    a.ctl("snapshot save backup.db")
    b.wipe()
    c.wipe()
    a.stop()
    copy = shutil.copytree(a.data, a.home / "copy")
    a.start(*arguments(a.flags(data_dir=copy, force_new_cluster=True)), program="real-etcd")
    yield "restart the first server", attempt(lambda: a.retry("get k"), ETCD_REFUSES)

    a.stop()
    reset("etcd-0-reset")
    yield "cluster reset", WORKS

    a.ctl("put k lost")
    b.wipe()
    a.restore(a)
    reset("etcd-0-restored")
    yield "cluster reset from a snapshot", WORKS


def talos(net: Network) -> Steps:
    a, b, c = net.hosts(3, "https")

    def start(host: Host, **members: object) -> None:
        host.start(*arguments(host.flags(
            **members, initial_advertise_peer_urls=host.peer if members else None,
            listen_peer_urls="https://0.0.0.0:2380", listen_client_urls="https://0.0.0.0:2379")))
        host.retry("get health")

    def recover(**options: str) -> None:
        a.restore(a, **options)
        start(a)
        start(b, **a.add(b))
        serving(a, b)
        b.wipe()

    start(a, **cluster(a))
    a.retry("put k v")
    for host in (b, c):
        start(host, **a.add(host))
    serving(a, b, c)
    yield "install and join", WORKS

    for host in (a, c):
        host.stop()
        start(host)
    serving(a, b, c)
    yield "restart", WORKS

    a.ctl("snapshot save backup.db")
    b.wipe()
    c.wipe()
    recover()
    yield "recover from a snapshot", WORKS

    a.stop()
    shutil.copy(a.data / "member/snap/db", net.folder / "copy.db")
    yield "recover from a copy of the database file", attempt(
        lambda: recover(snapshot="copy.db", skip_hash_check="true"), "etcdutl refuses")


def kops(net: Network) -> Steps:
    hosts = a, b, c = net.hosts(3, "https", "internal")

    def start(host: Host, port: int, **more: object) -> None:
        host.local = f"https://127.0.0.1:{port}"
        host.start(env=variables(host.flags(
            listen_client_urls=f"https://0.0.0.0:{port}", advertise_client_urls=f"https://{host.domain}:{port}",
            logger="zap", log_outputs="stdout", enable_v2="false", strict_reconfig_check="true") | more))

    for host in hosts:
        start(host, 3994, **cluster(*hosts))
    a.retry("put k v")
    serving(*hosts)
    for host in hosts:
        host.stop(signal.SIGKILL)
        start(host, 4001, **cluster(*hosts, state="existing"))
    serving(*hosts)
    b.until("the new client URLs", lambda: b.ctl("member list").count(":4001") == 3)
    yield "install and leave quarantine", WORKS

    c.ctl("snapshot save backup.db")
    expect(json.loads(c.run("etcdutl", "snapshot", "status", "-wjson", "backup.db"))["totalKey"], "an empty snapshot")
    yield "back up", WORKS

    # kOps starts a temporary member on the backup, and copies its keys into the running cluster.
    a.ctl("put k lost")
    (temporary,) = net.hosts(1, "https", "internal")
    temporary.peer, client = "unixs://127.0.0.1:8003", "unixs://127.0.0.1:8002"
    temporary.restore(temporary)
    start(temporary, 8002, **cluster(temporary), force_new_cluster=True, listen_peer_urls=temporary.peer,
          listen_client_urls=client, advertise_client_urls=client)
    temporary.local = f"unixs://{temporary.home}/127.0.0.1:8002"
    serving(temporary)
    same(temporary.run("ss", "--no-header", "--listening", "--tcp", "--udp"), "", "the temporary member's ports")
    for pair in json.loads(temporary.ctl("get ! --from-key -wjson"))["kvs"]:
        key, value = (base64.b64decode(pair[field]).decode() for field in ("key", "value"))
        a.ctl(f"put {key}", input=value)
    temporary.wipe()
    serving(*hosts)
    yield "restore", WORKS


def debian(net: Network) -> Steps:
    (host,) = net.hosts(1)
    quota = 64 << 20

    def start(program: str = "etcd", **more: object) -> None:
        host.start_unit(dict(name=host.name, data_dir=host.data, quota_backend_bytes=quota, **more), program)
        host.until_notified()

    def restart(**more: object) -> None:
        host.stop()
        start("etcd", **more)
        same(host.ctl("get k --print-value-only"), "v", "the value")

    def status() -> Flags:
        return dict(json.loads(host.ctl("endpoint status -wjson"))[0]["Status"])

    start()
    host.ctl("put k v")
    restart()
    yield "install and restart", WORKS

    puts = (host.ctl(f"put junk/{number}", input="x" * 1_400_000) for number in range(100))
    same(attempt(lambda: list(puts), "space exceeded"), FAILS, "writing twice the quota")
    host.ctl("del --prefix junk/")
    for words in (f"compact --physical {status()['header']['revision']}", "defrag", "alarm disarm"):
        host.ctl(words)
    serving(host)
    host.until("a smaller size", lambda: status()["dbSizeInUse"] < quota / 2)
    yield "compact and defragment a full member", WORKS

    yield "start with unused TLS flags", attempt(lambda: restart(peer_client_cert_auth=True), "no effect", restart)
    restart(enable_v2=True)
    yield "serve the v2 API", attempt(lambda: host.curl(f"{host.local}/v2/members"), "404")

    host.wipe()
    start("real-etcd")
    for words in ("put k v", "user add root:secret", "user grant-role root root", "auth enable"):
        host.ctl(words)
    net.client = {"user": "root:secret"}
    restart()
    same(attempt(lambda: host.ctl("get k", user=None), "user name is empty"), FAILS, "a read without the password")
    yield "swap the binary", WORKS


def testcontainers(net: Network) -> Steps:
    (host,) = net.hosts(1)
    host.start("--listen-client-urls", "http://0.0.0.0:2379", "--advertise-client-urls", "http://0.0.0.0:2379")
    host.until("the log line", lambda: "ready to serve client requests" in host.log())
    host.ctl("put k v")
    yield "wait for the log line", WORKS


def cilium(net: Network) -> Steps:
    (pod,) = net.hosts(1)

    def start(url: str, **more: object) -> None:
        pod.local = url
        pod.start(*arguments(dict(name="clustermesh-apiserver", data_dir=pod.data, initial_cluster_token="mesh",
                                  listen_client_urls=url, advertise_client_urls=url, **more)))

    start("http://localhost:2379")
    pod.retry("endpoint status")
    for words in ("user add root --no-password", "user grant-role root root", "user add remote --no-password",
                  "role add remote", "user grant-role remote remote", "role grant-permission remote read k --prefix",
                  "auth enable"):
        pod.ctl(words)
    pod.stop()
    expect(pod.process.returncode in (0, -signal.SIGTERM), "the exit status")
    yield "prepare the users", WORKS

    start(f"https://{pod.ip}:2379", **tls(net.certificate("server", [pod.ip])), enable_grpc_gateway="false")
    net.client = net.certificate("root")
    pod.retry("put k v")
    net.client = net.certificate("remote")
    same(pod.ctl("get k --print-value-only"), "v", "the value")
    same(attempt(lambda: pod.ctl("put k w"), "permission denied"), FAILS, "a write of a reader")
    yield "log in by certificate", WORKS


def lua() -> Path:
    packages = ["lua5.1", "lua-cjson"]
    return Path(common.cached("lua-cjson", lambda folder: common.debian_unpack(folder, "bookworm", packages)))


def apisix(net: Network) -> Steps:
    (host,) = net.hosts(1)
    env = {"LUA_CPATH": f"{next(lua().glob('usr/lib/*/lua/5.1'))}/?.so"}

    def encode(table: str) -> str:
        return host.run(lua() / "usr/bin/lua5.1", "-e", f"print(require('cjson').encode({table}))", env=env)

    def post(route: str, table: str) -> Flags:
        return dict(json.loads(host.curl(f"{host.url}/v3/{route}", "-H", "Content-Type:", "-d", encode(table))))

    def put() -> int:
        return int(post("kv/put", "{key='aw==', value='dg=='}")["header"]["revision"])

    def watch_and_compare() -> int:
        name = f"watch{put()}"
        written = put()
        request = encode(f"{{create_request={{key='aw==', start_revision={written}}}}}")
        watch = net.start(name, *host.enter, "curl", "-sN", "-d", request, f"{host.url}/v3/watch")
        event = host.until(f"an event for {request}", lambda: re.search(r'"mod_revision": ?"(\d+)"', net.output(name)))
        net.stop(watch)
        same(int(event[1]), written, f"the first event for {request}")
        compare = f"{{compare={{{{key='aw==', target='MOD', mod_revision={written}}}}}}}"
        expect(post("kv/txn", compare).get("succeeded"), f"the compare with revision {written} fails")
        return written

    def start(program: str = "etcd") -> int:
        host.start(*arguments(host.flags()), program=program)
        host.retry("endpoint health")
        # Lua's rounding leaves at most one of two nearby revisions intact.
        return max(watch_and_compare(), watch_and_compare())

    start()
    version = version_of(net).rpartition(".")[0] + ".0"
    same(json.loads(host.curl(f"{host.url}/version"))["etcdcluster"], version, "the version")
    yield "start, watch and compare", WORKS

    host.wipe()
    before = start("real-etcd")
    host.stop()
    expect(start() > before, "the revision has gone back")
    yield "watch and compare after a swap", WORKS

    host.ctl("snapshot save backup.db")
    host.restore(host)
    start()
    yield "watch and compare after a restore", WORKS


TOOLS: dict[str, Callable[[Network], Steps]] = {
    "kubeadm": kubeadm, "kind": kind, "Kubespray": kubespray, "Bitnami": bitnami, "StatefulSet": stateful_set,
    "k0s": k0s, "RKE2": rke2, "Talos": talos, "kOps": kops, "Debian": debian, "Testcontainers": testcontainers,
    "Cilium": cilium, "APISIX": apisix,
}
# The tools whose own binary runs. The steps of the others are replayed.
REAL = {"kubeadm"}
