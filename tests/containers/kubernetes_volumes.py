"""The provisioner of the default StorageClass: `kubernetes_volumes.py URL CERTIFICATE KEY FOLDER`.

Each claim gets a `local` volume, which is a new directory in FOLDER. It belongs to root, as a new
disk does, so other users can write to it only through `fsGroup`. It is removed with its claim.
"""

from __future__ import annotations

import http.client
import json
import shutil
import ssl
import sys
import threading
import time
import urllib.request
from pathlib import Path
from typing import Any

PROVISIONER = "paxos.test/local"
STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
}
CLAIMS = "/api/v1/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
# Annotations by which Kubernetes and an external provisioner hand over claims and volumes.
REQUESTED_FROM = "volume.kubernetes.io/storage-provisioner"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"
FAILURES = (OSError, http.client.HTTPException)
RETRY_DELAY_S = 1


def annotation(item: Any, name: str) -> str:
    return str(item["metadata"].get("annotations", {}).get(name, ""))


class Provisioner:
    def __init__(self, url: str, certificate: str, key: str, folder: str) -> None:
        self.url = url
        self.folder = Path(folder)
        self.changed = threading.Event()
        tls = ssl.create_default_context(cafile=certificate)
        tls.load_cert_chain(certificate, key)
        self.opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=tls))

    def request(self, method: str, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        with self.opener.open(request, timeout=120) as response:
            return json.load(response)

    def watch(self, path: str) -> None:
        """A new watch begins with an event for every object, so a gap between two is harmless."""
        while True:
            try:
                with self.opener.open(f"{self.url}{path}?watch=true") as events:
                    for _ in events:
                        self.changed.set()
            except FAILURES as error:
                print(f"watching {path}: {error}", flush=True)
                time.sleep(RETRY_DELAY_S)

    def provision(self, name: str, claim: Any) -> None:
        (self.folder / name).mkdir(0o755, parents=True, exist_ok=True)
        node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [annotation(claim, SELECTED_NODE)]}
        self.request("POST", VOLUMES, {
            "metadata": {"name": name, "annotations": {PROVISIONED_BY: PROVISIONER}},
            "spec": {
                "local": {"path": str(self.folder / name)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
                "claimRef": {field: claim["metadata"][field] for field in ("namespace", "name", "uid")},
                "capacity": claim["spec"]["resources"]["requests"],
                "accessModes": claim["spec"]["accessModes"],
                "storageClassName": claim["spec"]["storageClassName"],
                "persistentVolumeReclaimPolicy": "Delete",
            },
        })
        print(f"created {name} for {claim['metadata']['name']}", flush=True)

    def delete(self, name: str) -> None:
        if (self.folder / name).exists():
            shutil.rmtree(self.folder / name)
        self.request("DELETE", f"{VOLUMES}/{name}")
        print(f"deleted {name}", flush=True)

    def reconcile(self) -> None:
        volumes = {volume["metadata"]["name"]: volume for volume in self.request("GET", VOLUMES)["items"]}
        for claim in self.request("GET", CLAIMS)["items"]:
            name = f"pvc-{claim['metadata']['uid']}"
            is_requested = annotation(claim, REQUESTED_FROM) == PROVISIONER and annotation(claim, SELECTED_NODE)
            if is_requested and claim["status"]["phase"] == "Pending" and name not in volumes:
                self.provision(name, claim)
        for name, volume in volumes.items():
            if annotation(volume, PROVISIONED_BY) != PROVISIONER or "deletionTimestamp" in volume["metadata"]:
                continue
            if volume["status"]["phase"] == "Released" and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete":
                self.delete(name)

    def run(self) -> None:
        for path in (CLAIMS, VOLUMES):
            threading.Thread(target=self.watch, args=[path], daemon=True).start()
        while True:
            self.changed.wait()
            self.changed.clear()
            try:
                self.reconcile()
            except FAILURES as error:
                print(f"will retry: {error}", flush=True)
                time.sleep(RETRY_DELAY_S)
                self.changed.set()


if __name__ == "__main__":
    Provisioner(*sys.argv[1:]).run()
