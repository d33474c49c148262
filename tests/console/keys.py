#!/usr/bin/env python3
"""The console's key browser: with any bytes, a million keys, and users."""

import base64
import json
import time
from urllib.parse import urlencode

from page import PROGRAMS, Cluster, inspect, main, shows, until, window

MARKUP = '<img src=x onerror="document.title=1"><script>alert(1)</script>'
LEASE = 2**63 - 1


class Reader:
    def __init__(self, browser, node):
        self.browser, self.node = browser, node

    def open(self, **parameters):
        self.browser.open(f"http://{self.node.http}/#keys?{urlencode(parameters)}")

    def txn(self, kind, key, **fields):
        fields = {k: base64.b64encode(v).decode() if isinstance(v, bytes) else v for k, v in fields.items()}
        operation = {kind: {"key": base64.b64encode(key).decode(), **fields}}
        return self.node.ask("POST", "/txn?encoding=base64", {"success": [operation]})["responses"][0][kind]

    def append(self, text):
        if self.browser.count("#viewer"):
            self.browser.click("#editor button", "Edit")
        self.browser.run("const it = document.querySelector('#value'); it.focus(); it.selectionStart = 1e9")
        self.browser.press(*text)
        self.browser.click("#editor button", "Save")

    def conflict(self, name):
        browser, path = self.browser, f"/kvstore/config/{name}"
        self.node.ask("PUT", path, {"val": "tür"})
        self.open(prefix="config/")
        browser.click("#listing a", name)
        shows(browser, "#editor", name, "version 1")
        self.node.ask("PUT", path, {"val": "theirs"})
        self.append(" mine")
        shows(browser, "#conflict", "theirs")
        assert self.node.ask("GET", path)["val"] == "theirs"
        inspect(browser, "conflict")
        browser.click("#conflict button", "Write mine")
        shows(browser, "#outcome", "Saved")
        assert self.node.ask("GET", path)["val"] == "tür mine"
        browser.click("#editor button", "Delete")
        browser.click("#outcome button", "Delete this key")
        shows(browser, "#outcome", "Deleted")
        until("listing without the key", lambda: name not in browser.text("#listing"))

    def any_bytes(self):
        self.node.ask("POST", "/leases", {"id": LEASE, "ttl": 900})
        for key, shown, val in [
            (MARKUP.replace("/", "").encode(), "<img src=x", MARKUP.encode()),
            (b"\xff\x00\\x41?#&+%" + "\u202eü".encode(), r"\xff\x00\\x41?#&+%\xe2\x80\xaeü", bytes(range(256))),
            (b"..", "..", b"\xef\xbb\xbfwindows\r\n"),
            (b"long" * 20000, "longlong", b"\nC:\\x41"),
        ]:
            self.open(prefix="odd/")
            shows(self.browser, "#path", "odd/")
            shows(self.browser, "#watching", "from revision")
            self.txn("put", b"odd/" + key, val=val, lease=LEASE)
            shows(self.browser, "#changes", shown)
            self.browser.click("#listing a", shown)
            shows(self.browser, "#editor", shown, f"lease {LEASE:x}")
            self.append("!")
            shows(self.browser, "#outcome", "Saved")
            [record] = self.txn("get", b"odd/" + key)["records"]
            assert (base64.b64decode(record["val"]), record["lease"]) == (val + b"!", LEASE), record
            assert not self.browser.count("main img, main script")
        inspect(self.browser, "bytes")
        self.browser.click("#editor a", "lease")
        shows(self.browser, "#lease", f"Lease {LEASE:x}", "4 keys", "<img")
        shows(self.browser, "#lease-list", f"{LEASE:x}", "15 min")
        inspect(self.browser, "leases")

    def million(self):
        for first in range(0, 1_000_000, 4000):
            entries = [{"key": f"many/{n // 100000}/{n:06}", "val": "v", "ver": 1} for n in range(first, first + 4000)]
            self.node.ask("POST", "/restore?timeout_ms=60000", {"entries": entries})
        began = time.monotonic()
        self.open()
        shows(self.browser, "#listing", "many/", "odd/", "1,000,005 keys")
        for link in ("many/", "9/", "Next page"):
            self.browser.click("#listing a", link)
        shows(self.browser, "#listing", "900100", "99,900 keys from here on")
        print(f"four pages took {time.monotonic() - began:.1f} s")
        assert self.browser.count("#listing li") == 100
        inspect(self.browser, "million")
        began = time.monotonic()
        self.browser.click("nav a", "Space")
        shows(self.browser, "#prefixes", "many/", "1,000,005 keys")
        print(f"their sizes took {time.monotonic() - began:.1f} s")
        inspect(self.browser, "space")
        for view, place, text in [("Clients", "#load", "127.0.0.1"), ("Users", "#users", "makes the first user")]:
            self.browser.click("nav a", view)
            shows(self.browser, place, text)
            inspect(self.browser, view.lower())

    def sign_in(self, token):
        self.open(prefix="config/", key="config/new")
        shows(self.browser, "#summary", "needs a token")
        self.browser.enter("#token", "wrong")
        shows(self.browser, "#summary", "No user has this token")
        inspect(self.browser, "login")
        self.browser.enter("#token", token)
        shows(self.browser, "#summary", "You may read config/")
        shows(self.browser, "#history", "again")
        self.append("x")
        shows(self.browser, "#outcome", "has no right", "Nothing was written")
        self.browser.click("#editor button", "Reload")
        self.open(prefix="odd/")
        shows(self.browser, "#listing", "You may read no keys here")
        self.browser.click("#sign-out", "")
        shows(self.browser, "#summary", "needs a token")
        inspect(self.browser, "signed-out")


def travel(j):
    cluster = Cluster(j, options={"election_timeout_ms": [2000, 3000]}).start()
    cluster.timeout_s = 60
    with window((1024, 768), dark=True) as browser:
        reader = Reader(browser, cluster.members[0])
        j.step("a conflict, and the history across a deletion")
        reader.conflict("new")
        reader.append("again")
        shows(browser, "#history", "again")
        browser.click("#history button", "Search")
        shows(browser, "#history", "again", "deleted", "tür mine", "theirs", "nothing older")
        assert browser.count("#history li") == 5
        j.step("keys and values of any bytes, live, with their lease")
        reader.any_bytes()
        j.step("a million keys")
        reader.million()
        j.step("a token that may read one prefix")
        (j.folder / "token").write_text(j.run(PROGRAMS / "node", "token", "nodes.json", 0))
        shows(browser, "#summary", "needs a token")
        reader.sign_in(json.loads(cluster.kv("--token-file", "token", "user", "set", "shop", "read:config/"))["token"])
        j.step("the browser enforces the policy")
        assert "TrustedHTML" in browser.run("try { document.body.innerHTML = 'x' } catch (e) { return e.message }")
    cluster.close()


if __name__ == "__main__":
    main("keys in the console", travel, own_cluster=True)
