#!/usr/bin/env python3
"""Kubernetes keeps its state in the store: kube-apiserver, kubectl and kube-controller-manager.

Config maps go through the API server's watch cache and secrets go past it, so that lists, pages
and watches are asked of the store in both ways. See common.py for the interface.
"""

import base64
import json
import re
import secrets
import signal
import ssl
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import common
from common import expect, same

VERSION = "1.34.3"
KINDS = ("configmaps", "secrets")
WIDGETS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "widgets.journey.test"},
    "spec": {
        "group": "journey.test",
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{
            "name": "v1", "served": True, "storage": True,
            "schema": {"openAPIV3Schema": {
                "type": "object", "x-kubernetes-preserve-unknown-fields": True,
            }},
        }],
    },
}


def thing(name, value, **metadata):
    """A config map or a secret; base64 suits both."""
    data = {"v": base64.b64encode(str(value).encode()).decode()}
    return {"metadata": {"name": name, **metadata}, "data": data}


def value(item):
    return base64.b64decode(item["data"]["v"]).decode()


def contents(listing):
    return [(item["metadata"]["name"], value(item)) for item in listing["items"]]


def version(item):
    return item["metadata"]["resourceVersion"]


class Cluster:
    def __init__(self, journey):
        self.j, self.port, self.token = journey, journey.port(), secrets.token_hex(16)
        self.bin = common.conda(
            f"kubernetes-{VERSION}", f"kubernetes-server={VERSION}", f"kubernetes-client={VERSION}"
        ) / "bin"
        self.url = f"https://127.0.0.1:{self.port}"
        self.certificate = journey.folder / "tls.crt"
        common.setup(
            "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2",
            "-subj", "/CN=journey", "-addext", "subjectAltName=IP:127.0.0.1",
            "-keyout", "tls.key", "-out", "tls.crt", cwd=journey.folder,
        )
        (journey.folder / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        (journey.folder / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "j",
            "clusters": [{"name": "j", "cluster": {
                "server": self.url, "certificate-authority": str(self.certificate)}}],
            "users": [{"name": "j", "user": {"token": self.token}}],
            "contexts": [{"name": "j", "context": {
                "cluster": "j", "user": "j", "namespace": "shop"}}],
        }))
        journey.env["KUBECONFIG"] = str(journey.folder / "kubeconfig")
        trust = ssl.create_default_context(cafile=self.certificate)
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))

    def start(self, compaction, event_ttl="5s"):
        self.server = self.j.start(
            "kube-apiserver", self.bin / "kube-apiserver",
            "--etcd-servers=" + ",".join(self.j.urls), f"--etcd-prefix=/{self.j.name}",
            f"--etcd-compaction-interval={compaction}", "--watch-cache-sizes=secrets#0",
            f"--event-ttl={event_ttl}", "--lease-reuse-duration-seconds=1",
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            f"--secure-port={self.port}", "--endpoint-reconciler-type=none",
            "--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key", "--cert-dir=.",
            "--token-auth-file=tokens", "--authorization-mode=RBAC",
            "--service-account-key-file=tls.crt", "--service-account-signing-key-file=tls.key",
            f"--service-account-issuer={self.url}", "--service-cluster-ip-range=192.0.2.0/24",
        )
        self.j.until(
            "the API server is ready", lambda: self.raw("GET", "/readyz")[0] == 200, 120,
            alive=[self.server],
        )

    def open(self, method, path, body=None, seconds=30):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        request = urllib.request.Request(
            self.url + path, body and json.dumps(body).encode(), method=method,
            headers={"Authorization": f"Bearer {self.token}", "Content-Type": kind},
        )
        try:
            return self.opener.open(request, timeout=seconds * common.PATIENCE)
        except urllib.error.HTTPError as error:
            return error

    def raw(self, method, path, body=None):
        with self.open(method, path, body) as answer:
            return answer.status, answer.read().decode()

    def ask(self, method, path, body=None, status=(200, 201)):
        got, text = self.raw(method, path, body)
        expect(got in status, f"{method} {path[:120]}: {got}, wanted {status}: {text[:200]}")
        return json.loads(text)

    def watch(self, path, since):
        _, text = self.raw("GET", f"{path}?watch=1&resourceVersion={since}&timeoutSeconds=2")
        return [json.loads(line) for line in text.splitlines()]

    def kubectl(self, *words, **options):
        return self.j.run(self.bin / "kubectl", *words, **options)


def at(kind):
    return f"/api/v1/namespaces/shop/{kind}"


def history(j, k, kind):
    """Returns an old resource version and a token that continues a list at it."""
    path = at(kind)
    j.step(f"{kind}: create, refuse a duplicate, refuse a stale update")
    made = [k.ask("POST", path, thing(f"item-{i:02}", i)) for i in range(25)]
    versions = [int(version(item)) for item in made]
    same(versions, sorted(set(versions)), "resource versions grow")
    same(k.ask("POST", path, thing("item-00", 0), (409,))["reason"], "AlreadyExists", "duplicate")
    stale = version(made[0])
    k.ask("PUT", f"{path}/item-00", thing("item-00", "new", resourceVersion=stale))
    refused = k.ask("PUT", f"{path}/item-00", thing("item-00", "x", resourceVersion=stale), (409,))
    same(refused["reason"], "Conflict", "stale update")
    before = [("item-00", "new")] + [(f"item-{i:02}", str(i)) for i in range(1, 25)]

    j.step(f"{kind}: pages show one moment although objects change between them")
    page = k.ask("GET", f"{path}?limit=10")
    old, token, seen = version(page), page["metadata"]["continue"], contents(page)
    same(page["metadata"].get("remainingItemCount"), 15, "remaining items")
    k.ask("PATCH", f"{path}/item-15", thing("item-15", "patched"))
    k.ask("DELETE", f"{path}/item-20")
    k.ask("POST", path, thing("item-99", "late"))
    for _ in range(2):
        page = k.ask("GET", f"{path}?limit=10&continue={page['metadata']['continue']}")
        seen += contents(page)
    same((seen, page["metadata"].get("continue")), (before, None), "the pages")

    j.step(f"{kind}: list and watch from an old resource version")
    listed = k.ask("GET", f"{path}?resourceVersion={old}&resourceVersionMatch=Exact")
    same(contents(listed), before, "the old list")
    events = [(e["type"], e["object"]["metadata"]["name"], value(e["object"]))
              for e in k.watch(path, old)]
    wanted = [("MODIFIED", "item-15", "patched"), ("DELETED", "item-20", "20"),
              ("ADDED", "item-99", "late")]
    same(events, wanted, "the events since then")

    j.step(f"{kind}: four writers count to 40 and lose no update; an object of 700 kB")
    k.ask("POST", path, thing("counter", 0))

    def add_one(_):
        for _ in range(200):
            now = k.ask("GET", f"{path}/counter")
            new = thing("counter", int(value(now)) + 1, resourceVersion=version(now))
            if k.ask("PUT", f"{path}/counter", new, (200, 409))["kind"] != "Status":
                return

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add_one, range(40)))
    same(value(k.ask("GET", f"{path}/counter")), "40", "the counter")
    big = "x" * 700_000
    k.ask("POST", path, thing("big", big))
    expect(value(k.ask("GET", f"{path}/big")) == big, "the big object came back changed")
    k.ask("DELETE", f"{path}/big")
    return old, token


def travel(j):
    k = Cluster(j)
    j.step("the API server becomes ready")
    k.start(compaction="0")
    k.kubectl("create", "namespace", "shop")
    olds = {kind: history(j, k, kind) for kind in KINDS}

    j.step("a list of a quiet resource is current at once (progress requests)")
    for i in range(5):
        written = k.ask("PUT", at("secrets") + "/counter", thing("counter", i))
        listed = k.ask("GET", at("configmaps"))
        expect(int(version(listed)) >= int(version(written)), "the list is older than a write")
    reads = {"true": 0, "false": 0}
    pattern = r'^apiserver_watch_cache_consistent_read_total\{fallback="(\w+)".*\} (\d+)'
    for fallback, count in re.findall(pattern, k.raw("GET", "/metrics")[1], re.M):
        reads[fallback] += int(count)
    if "RequestWatchProgress feature is not supported" in j.output("kube-apiserver"):
        remark = "lists bypass the cache (the store's version is too old)"
    else:
        expect(reads["false"] > 3 * reads["true"], f"lists by whether they fell back: {reads}")
        remark = f"{reads['false']} consistent lists from the cache, {reads['true']} fell back"

    j.step("a custom resource, with `kubectl get --watch` looking on")
    k.kubectl("create", "--validate=false", "-f", "-", input=json.dumps(WIDGETS))
    widgets = "/apis/journey.test/v1/namespaces/shop/widgets"
    widget = {"apiVersion": "journey.test/v1", "kind": "Widget", "spec": {"size": 1}}
    j.until("widgets are served", lambda: k.ask("GET", widgets))
    k.ask("POST", widgets, {**widget, "metadata": {"name": "kept"}})
    watcher = j.start(
        "kubectl-watch", k.bin / "kubectl", "get", "widgets", "--watch", "--output-watch-events",
        "-o", 'jsonpath={.type} {.object.metadata.name} {.object.spec.size}{"\\n"}',
    )
    j.until("kubectl lists", lambda: "ADDED kept" in j.output("kubectl-watch"), alive=[watcher])
    k.kubectl("apply", "--server-side", "--validate=false", "-f", "-",
              input=json.dumps({**widget, "metadata": {"name": "w"}}))
    k.kubectl("patch", "widget", "w", "--type=merge", "-p", '{"spec": {"size": 2}}')
    k.kubectl("delete", "widget", "w")
    j.until("kubectl sees the deletion", lambda: "DELETED" in j.output("kubectl-watch"))
    same(j.output("kubectl-watch").splitlines(),
         ["ADDED kept 1", "ADDED w 1", "MODIFIED w 2", "DELETED w 2"], "what kubectl saw")
    j.stop(watcher)

    j.step("an event ends with its lease")
    event = k.ask("POST", at("events"), {
        "metadata": {"name": "brief"}, "reason": "Journey",
        "involvedObject": {"kind": "ConfigMap", "namespace": "shop", "name": "counter"},
    })
    k.ask("GET", at("events") + "/brief")
    j.until("the event is gone", lambda: k.raw("GET", at("events") + "/brief")[0] == 404)
    same([e["type"] for e in k.watch(at("events"), version(event))], ["DELETED"], "its watch")

    j.step("the API server is killed, and finds everything again")
    before = {kind: k.ask("GET", at(kind))["items"] for kind in KINDS}
    j.stop(k.server, signal.SIGKILL)
    k.start(compaction="3s")
    for kind in KINDS:
        same(k.ask("GET", at(kind))["items"], before[kind], kind)
    same(k.kubectl("get", "widgets", "-o", "name"), "widget.journey.test/kept\n", "widgets")

    j.step("after the API server has compacted, old versions are 410 Gone")
    for kind, (old, token) in olds.items():
        exact = f"{at(kind)}?resourceVersion={old}&resourceVersionMatch=Exact"
        j.until(f"old {kind} are gone", lambda exact=exact: k.raw("GET", exact)[0] == 410)
        gone = k.ask("GET", f"{at(kind)}?limit=10&continue={token}", status=(410,))
        k.ask("GET", f"{at(kind)}?limit=10&continue={gone['metadata']['continue']}")
        events = [(e["type"], e["object"].get("code")) for e in k.watch(at(kind), old)]
        same(events, [("ERROR", 410)], f"a watch of {kind} from a compacted version")
    future = k.ask("GET", f"{at('secrets')}?resourceVersion={2**40}&resourceVersionMatch=Exact",
                   status=(500, 504))
    expect(re.search("future revision|Too large", future["message"]), f"the future: {future}")

    j.step("the controllers elect a leader, scale a deployment and collect its garbage")
    manager = j.start(
        "kube-controller-manager", k.bin / "kube-controller-manager", "--kubeconfig=kubeconfig",
        "--secure-port=0", "--bind-address=127.0.0.1",
        "--controllers=deployment,replicaset,garbagecollector,namespace,serviceaccount",
    )

    def pods(count):
        j.until(f"there are {count} pods",
                lambda: len(k.ask("GET", at("pods"))["items"]) == count, 90, alive=[manager])

    k.kubectl("create", "deployment", "web", "--image=never-pulled", "--replicas=3")
    pods(3)
    k.kubectl("scale", "deployment", "web", "--replicas=12")
    pods(12)
    k.kubectl("delete", "deployment", "web")
    pods(0)

    j.step("deleting the namespace deletes all that is in it")
    k.kubectl("delete", "namespace", "shop", seconds=120)
    for path in (at("configmaps"), at("secrets"), widgets):
        same(k.ask("GET", path)["items"], [], path)
    same(k.raw("GET", "/readyz")[0], 200, "readiness at the end")
    return f"{j.steps} steps, {remark},"


if __name__ == "__main__":
    common.main(f"kubernetes {VERSION}", travel)
