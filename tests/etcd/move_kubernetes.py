#!/usr/bin/env python3
"""A Kubernetes moves from etcd to this store, and back, by the steps of docs/operate/migrate.md."""

import json

import common
import use_kubernetes
from common import expect, same
from launcher import Cluster, Processes
from use_kubernetes import KINDS, VERSION, WIDGETS, at, thing, version
from with_etcd import start_cluster

WIDGETS_PATH = "/apis/journey.test/v1/namespaces/shop/widgets"
EVENT_TTL = "1h"
USERS = (
    "role add reader", "role grant-permission reader --prefix read /registry/", "user add alice:secret",
    "user grant-role alice reader", "role add root", "user add root:secret", "user grant-role root root", "auth enable",
)


class Etcdctl:
    def __init__(self, j, endpoint):
        self.j = j
        self.command = [common.etcd_programs(common.REFERENCE) / "etcdctl", f"--endpoints={endpoint}"]

    def __call__(self, *words):
        return self.j.run(*self.command, "--command-timeout=60s", *words)

    def keys(self):
        return json.loads(self("get", "", "--prefix", "-w", "json")).get("kvs", [])


def fill(j, k):
    k.kubectl("create", "namespace", "shop")
    for kind in KINDS:
        for number in range(100):
            k.ask("POST", at(kind), thing(f"item-{number}", number))
        k.ask("PUT", f"{at(kind)}/item-1", thing("item-1", "x" * 700_000))
        k.ask("DELETE", f"{at(kind)}/item-2")
    k.kubectl("create", "deployment", "web", "--image=never-pulled")
    k.kubectl("create", "--validate=false", "-f", "-", input=json.dumps(WIDGETS))
    j.until("widgets are served", lambda: k.ask("GET", WIDGETS_PATH))
    k.ask("POST", WIDGETS_PATH, {"apiVersion": "journey.test/v1", "kind": "Widget", "metadata": {"name": "w"}})
    k.ask("POST", at("events"), {
        "metadata": {"name": "leased"}, "reason": "Journey",
        "involvedObject": {"kind": "ConfigMap", "namespace": "shop", "name": "item-0"},
    })


def objects(j, k):
    """Every stored object of every resource, but for the lease that an API server renews."""
    j.until("widgets are served", lambda: k.ask("GET", WIDGETS_PATH))
    found = {}
    groups = [f"/apis/{group['preferredVersion']['groupVersion']}" for group in k.ask("GET", "/apis")["groups"]]
    for group in ["/api/v1", *groups]:
        for resource in k.ask("GET", group)["resources"]:
            if "watch" in resource["verbs"]:
                path = f"{group}/{resource['name']}"
                for item in j.until(f"{path} is listed", lambda path=path: k.ask("GET", path))["items"]:
                    metadata = item["metadata"]
                    if "apiserver.kubernetes.io/identity" not in metadata.get("labels", {}):
                        found[resource["name"], group, metadata.get("namespace"), metadata["name"]] = item
    return found


def differing(before, after):
    return [name for name in {**before, **after} if before.get(name) != after.get(name)]


def goes_on(k, earlier, name, has_history=False):
    """Clients that have seen the objects `earlier` can go on writing and watching."""
    newest = max(int(version(item)) for item in earlier.values())
    for kind in KINDS:
        path = at(kind)
        since = version(k.ask("GET", f"{path}?limit=1"))
        made = k.ask("POST", path, thing(name, 1))
        expect(int(version(made)) > newest, f"resource version {version(made)} follows {newest}")
        same([(e["type"], version(e["object"])) for e in k.watch(path, since)], [("ADDED", version(made))], "the watch")
        events = [(e["type"], e["object"].get("code")) for e in k.watch(path, newest - 1)]
        # The API server's cache of a kind has no history, whatever the store has.
        is_resumed = has_history and events[-1:] == [("ADDED", None)]
        expect(is_resumed or events == [("ERROR", 410)], f"a watch of {kind} from before the move has {events}")


def restored_etcd(j, programs, snapshot):
    client, peer = f"127.0.0.1:{j.port()}", f"http://127.0.0.1:{j.port()}"
    member = ["--name=back", "--data-dir=back", f"--initial-cluster=back={peer}",
              f"--initial-advertise-peer-urls={peer}"]
    j.run(programs / "etcdutl", "snapshot", "restore", snapshot, *member)
    child = j.start("back", programs / "etcd", *member, f"--listen-peer-urls={peer}",
                    f"--listen-client-urls=http://{client}", f"--advertise-client-urls=http://{client}")
    j.until("etcd is healthy", lambda: Etcdctl(j, client)("endpoint", "health") or True, 60, alive=[child])
    return client


def import_users(j, source):
    """Uses a cluster of its own: one with users gives a snapshot only to an administrator."""
    theirs = Etcdctl(j, source)
    for command in USERS:
        theirs(*command.split())
    with Processes() as processes:
        cluster = Cluster(processes, 1, flags=["--etcd-auth"]).start()
        cluster.kv("import", "--from-etcd", source, "--etcd-user=root:secret", seconds=120)
        ours = Etcdctl(j, cluster.endpoints[0])
        # The node answers without a login, since it enforces nothing yet.
        for command in ("user list", "role list", "user get root", "user get alice", "role get reader"):
            same(ours(*command.split()), theirs("--user=root:secret", *command.split()), command)
        ours("auth", "enable")
        # Root has come without its password.
        j.run(*ours.command, "--user=root:secret", "user", "list", fails="authentication failed")


def travel(j):
    k, programs = use_kubernetes.Cluster(j), common.etcd_programs(common.REFERENCE)
    j.step("Kubernetes runs on etcd, and is stopped")
    j.endpoints = start_cluster(j, programs / "etcd", 1)
    old_etcd, source = j.children[-1], j.endpoints[0]
    k.start("0", EVENT_TTL)
    fill(j, k)
    on_etcd = objects(j, k)
    j.stop(k.server, seconds=30)

    j.step("`kv import` copies every key with its revisions and its lease")
    cluster = Cluster(j).start()
    ours = Etcdctl(j, cluster.endpoints[0])
    print("         ", cluster.kv("import", "--from-etcd", source, seconds=120).strip())
    keys = Etcdctl(j, source).keys()
    expect(any("lease" in kv for kv in keys), "no key of etcd has a lease")
    same(differing(*({kv["key"]: kv for kv in side} for side in (keys, ours.keys()))), [], "keys that differ")
    j.stop(old_etcd)

    j.step("Kubernetes starts on the nodes, and has every object with its resource version")
    j.endpoints = cluster.endpoints
    k.start("0", EVENT_TTL)
    same(differing(on_etcd, objects(j, k)), [], "objects that differ")
    goes_on(k, on_etcd, "moved-in")
    for kind in KINDS:
        kept = version(on_etcd[kind, "/api/v1", "shop", "item-0"])
        k.ask("PUT", f"{at(kind)}/item-0", thing("item-0", "changed", resourceVersion=kept))
    on_nodes = objects(j, k)
    j.stop(k.server, seconds=30)

    j.step("a snapshot takes the keys back to etcd")
    ours("snapshot", "save", "ours.db")
    cluster.close()
    j.endpoints = [restored_etcd(j, programs, "ours.db")]

    j.step("Kubernetes starts on etcd again, and has every object with its resource version")
    k.start("0", EVENT_TTL)
    same(differing(on_nodes, objects(j, k)), [], "objects that differ")
    goes_on(k, on_nodes, "moved-back", has_history=True)
    j.stop(k.server, seconds=30)

    j.step("`kv import` copies users and roles, without passwords and not enforced")
    import_users(j, j.endpoints[0])
    return f"{len(on_etcd)} objects in {len(keys)} keys moved in and back"


if __name__ == "__main__":
    common.main(f"kubernetes {VERSION} moving", travel, own_cluster=True)
