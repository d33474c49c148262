"""The chart is closed by default, and makes a credential only where none can exist yet.

A stand-in for the API server answers `lookup`. tests/containers/chart.py runs the members.
"""

import base64
import json
import re
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
KINDS = {"secrets": "Secret", "configmaps": "ConfigMap", "persistentvolumeclaims": "PersistentVolumeClaim"}

PASSWORD = {"secrets/paxos-root": {"password": "c2VjcmV0"}}
CERTIFICATE = {"secrets/paxos-peer-tls": {}}
VOLUME = {"persistentvolumeclaims/data-paxos-0": {}}


def release(peer_scheme):
    urls = {"ETCD_LISTEN_PEER_URLS": f"{peer_scheme}://0.0.0.0:2380", "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379"}
    return {"configmaps/paxos": urls} | VOLUME


class ApiServer(BaseHTTPRequestHandler):
    """Serves `server.objects`, which maps RESOURCE/NAME to the object's data."""

    def do_GET(self):
        path = self.path.partition("?")[0].removeprefix("/api/v1").removeprefix("/namespaces/shop/")
        objects = {}
        for key, data in self.server.objects.items():
            resource, name = key.split("/")
            objects[key] = {"apiVersion": "v1", "kind": KINDS[resource], "metadata": {"name": name}, "data": data}
        if not path:
            resources = [{"name": name, "kind": kind, "namespaced": True} for name, kind in KINDS.items()]
            answer = {"kind": "APIResourceList", "groupVersion": "v1", "resources": resources}
        elif path in KINDS:
            items = [item for key, item in objects.items() if key.startswith(path)]
            answer = {"apiVersion": "v1", "kind": f"{KINDS[path]}List", "items": items}
        else:
            answer = objects.get(path)
        self.send_response(200 if answer else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode() if answer else b"")

    def log_message(self, *_):
        pass


class Refused(Exception):
    pass


def documents(manifest, kind):
    found = [part for part in manifest.split("\n---\n") if f"\nkind: {kind}\n" in part]
    return {re.search(r"\n  name: (.*)", part)[1]: part for part in found}


def sources(manifest, port):
    """Whom the network policy admits to the port, on one line."""
    policy = re.sub(r"#.*", "", documents(manifest, "NetworkPolicy")["paxos"])
    return " ".join(policy.partition(f"- port: {port}")[2].partition("- ports:")[0].split())


class Chart(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        tool = [ROOT / ".ci/conda-tool", "helm", "kubernetes-helm=3.19.0"]
        cls.helm = subprocess.check_output(tool, text=True).strip()
        cls.home = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.server = cls.enterClassContext(ThreadingHTTPServer(("127.0.0.1", 0), ApiServer))
        threading.Thread(target=cls.server.serve_forever).start()
        cls.addClassCleanup(cls.server.shutdown)

    def template(self, *options):
        command = [self.helm, "template", "paxos", ROOT / "packaging/helm", "--namespace=shop", *options]
        done = subprocess.run(command, capture_output=True, text=True, env={"HOME": self.home})
        if done.returncode:
            raise Refused(done.stderr)
        return done.stdout

    def install(self, objects, *options):
        self.server.objects = objects
        address = f"http://127.0.0.1:{self.server.server_port}"
        return self.template("--dry-run=server", f"--kube-apiserver={address}", *options)

    def upgrade(self, objects, *options):
        return self.install(objects, "--is-upgrade", *options)

    def assert_protection(self, manifest, *, password, peer_tls):
        self.assertEqual("ETCD_INITIAL_ROOT_PASSWORD_FILE" in manifest, password)
        self.assertEqual("ETCD_PEER_CLIENT_CERT_AUTH" in manifest, peer_tls)
        self.assertEqual("ETCD_LISTEN_PEER_URLS: https:" in manifest, peer_tls)

    def test_an_installation_generates_secrets_that_are_no_part_of_the_release(self):
        manifest = self.install({}, "--set=bootstrap=true")
        self.assert_protection(manifest, password=True, peer_tls=True)
        secrets = documents(manifest, "Secret")
        self.assertEqual(set(secrets), {"paxos-root", "paxos-peer-tls"})
        for secret in secrets.values():
            self.assertIn("helm.sh/hook: pre-install", secret)
            self.assertNotIn("hook-delete-policy", secret)
        self.assertNotEqual(secrets["paxos-root"], documents(self.install({}), "Secret")["paxos-root"])

    def test_the_peer_certificate_covers_every_number_of_replicas(self):
        certificate = base64.b64decode(re.search(r"tls\.crt: (.*)", self.install({}))[1]).decode()
        self.assertIn(b"*.paxos-peers.shop.svc", base64.b64decode("".join(certificate.splitlines()[1:-1])))

    def test_an_upgrade_and_a_reinstallation_use_the_existing_secrets(self):
        secrets = PASSWORD | CERTIFICATE
        for manifest in self.upgrade(release("https") | secrets), self.install(VOLUME | secrets):
            self.assert_protection(manifest, password=True, peer_tls=True)
            self.assertEqual(documents(manifest, "Secret"), {})

    def test_a_rendered_manifest_only_names_its_secrets(self):
        for options in [], ["--is-upgrade"], ["--set=bootstrap=true"]:
            manifest = self.template(*options)
            self.assertEqual(manifest, self.template(*options))
            self.assert_protection(manifest, password=True, peer_tls=True)
            self.assertEqual(documents(manifest, "Secret") | documents(manifest, "Pod"), {})

    def test_an_existing_cluster_without_a_password_needs_a_choice(self):
        choice = r"(?s)create secret generic paxos-root.*auth\.enabled=false"
        self.assertRaisesRegex(Refused, choice, self.upgrade, release("http"))
        self.assertRaisesRegex(Refused, choice, self.install, VOLUME)
        # These are the values that --reuse-values takes from an older chart.
        self.assertRaisesRegex(Refused, choice, self.upgrade, release("http"), "--set=auth.enabled=null")

    def test_an_upgrade_keeps_the_scheme_of_the_peers(self):
        plain, encrypted = release("http") | PASSWORD, release("https") | CERTIFICATE
        self.assert_protection(self.upgrade(plain), password=True, peer_tls=False)
        self.assert_protection(self.upgrade(encrypted, "--set=auth.enabled=false"), password=False, peer_tls=True)
        for objects, value in (plain, "peers=true"), (encrypted, "peers=false"), (encrypted, "secretName=any"):
            self.assertRaisesRegex(Refused, "cannot turn TLS", self.upgrade, objects | PASSWORD, f"--set=tls.{value}")

    def test_one_value_opts_out_of_all_secrets(self):
        value = "--set=auth.enabled=false"
        for manifest in self.template(value), self.install({}, value), self.upgrade(release("http"), value):
            self.assert_protection(manifest, password=False, peer_tls=False)
            self.assertNotIn("secret", manifest.lower())

    def test_the_secrets_of_the_user_replace_the_generated_ones(self):
        manifest = self.install({}, "--set=auth.secretName=mine,tls.secretName=ours")
        self.assert_protection(manifest, password=True, peer_tls=True)
        self.assertNotRegex(manifest, "paxos-root|peer-tls")

    def test_contradictions_are_refused(self):
        for values in "auth.enabled=false,auth.secretName=mine", "tls.peers=false,tls.secretName=ours":
            self.assertRaisesRegex(Refused, "contradicts", self.template, f"--set={values}")
        self.assertRaisesRegex(Refused, "no password under", self.install, PASSWORD, "--set=auth.secretKey=other")

    def test_jobs_get_the_password_but_not_the_key_of_the_members(self):
        manifest = self.install({}, "--set=bootstrap=true,restore.claim=old,backup.schedule=@daily")
        jobs = documents(manifest, "Job") | documents(manifest, "CronJob") | documents(manifest, "Pod")
        self.assertLessEqual({"paxos-wait", "paxos-restore", "paxos-backup", "paxos-test"}, set(jobs))
        for job in jobs.values():
            self.assertIn("PAXOS_PASSWORD", job)
            self.assertNotIn("peer-tls", job)

    def test_the_network_policy_admits_only_the_own_namespace(self):
        for manifest in self.template(), self.template("--set=auth.enabled=false"):
            self.assertEqual(sources(manifest, 2379), "from: - podSelector: {}")
            self.assertEqual(sources(manifest, 2381), "from: - podSelector: {}")
            self.assertRegex(sources(manifest, 2380), "^from: - podSelector: matchLabels: .*component: member$")

    def test_a_service_monitor_admits_prometheus_only_to_the_metrics(self):
        manifest = self.template("--set=monitoring.serviceMonitor=true")
        self.assertIn("prometheus", sources(manifest, 2381))
        self.assertEqual(sources(manifest, 2379), "from: - podSelector: {}")
