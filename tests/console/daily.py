#!/usr/bin/env python3
"""A day's work in the console, on a phone: values, leases, space, clients, users and roles."""

import base64

from page import Cluster, inspect, main, shows, until, window

MARKUP = "<img src=x>"
LEASE = 16
DOCUMENT = b'{"id":9007199254740993,"tags":["<img src=x>","a\\",{"],"none":{}}'


def b64(data):
    return base64.b64encode(data).decode()


def message(*fields):
    """A message of protobuf whose fields have the numbers 1, 2 and so on."""
    return b"".join(bytes([8 * number + 2, len(field)]) + field for number, field in enumerate(fields, 1))


POD = b"k8s\0" + message(message(b"v1", b"Pod"), message(message(b"web-0", b"", b"shop")) + b"\xff")


class Day:
    def __init__(self, browser, cluster, folder):
        self.browser, self.cluster, self.node, self.folder = browser, cluster, cluster.members[0], folder

    def open(self, view):
        self.browser.open(f"http://{self.node.http}/#{view}")

    def sees(self, picture, place, *texts):
        shows(self.browser, place, *texts)
        assert not self.browser.count("main img")
        inspect(self.browser, f"phone-{picture}")

    def type(self, place, text):
        self.browser.run("document.querySelector(arguments[0]).value = arguments[1]", place, text)

    def put(self, key, val, lease=0):
        put = {"key": b64(key), "val": b64(val), "lease": lease}
        self.node.ask("POST", "/txn?encoding=base64", {"success": [{"put": put}]})

    def user(self, name):
        return next((user for user in self.node.ask("GET", "/users")["users"] if user["user"] == name), None)

    def sign_in(self, secret, user=""):
        self.browser.run("sessionStorage.clear()")
        self.browser.open("about:blank")
        self.open("")
        shows(self.browser, "#summary", "needs a token")
        self.type("#user", user)
        self.browser.enter("#token", secret)

    def values(self):
        self.put(b"orders/1", DOCUMENT)
        self.put(b"/registry/pods/shop/web-0", POD)
        self.open("keys?prefix=orders/&key=orders/1")
        self.sees("json", "#viewer", '{\n  "id": 9007199254740993,\n', f'"{MARKUP}",\n    "a\\",{{"\n', '"none": {}\n}')
        self.put(b"joined", '\ufeff{"who":"a\u200db"}'.encode())
        self.open("keys?key=joined")
        shows(self.browser, "#viewer", r'"who": "a\u200db"')
        self.open("keys?key=/registry/pods/shop/web-0")
        self.sees("pod", "#editor", "Kubernetes Pod (v1) shop/web-0", "0000  6b 38 73 00")
        where = {"behavior": "allow", "downloadPath": str(self.folder)}
        command = {"cmd": "Browser.setDownloadBehavior", "params": where}
        self.browser.ask("POST", f"{self.browser.session}/goog/cdp/execute", command)
        self.browser.click("#editor button", "Download")
        until("download", lambda: (file := self.folder / "web-0").exists() and file.read_bytes() == POD)

    def leases(self):
        for lease in (10, LEASE):
            self.node.ask("POST", "/leases", {"id": lease, "ttl": 900})
            self.put(b"locks/of-%d" % lease, b"held", lease)
        self.open("leases")
        shows(self.browser, "#lease-list", "000000000000000a", "0000000000000010")
        self.browser.enter("#lease-id", "0000000000000010")
        shows(self.browser, "#lease", "locks/of-16")
        self.browser.click("#revoke button", "Revoke…")
        self.sees("lease", "#revoke", "All its keys are deleted")
        self.browser.click("#revoke button", "Revoke this lease")
        shows(self.browser, "#lease", "no such lease")
        assert self.node.ask("GET", "/kvstore/?prefix=locks/") == ["locks/of-10"]
        self.browser.enter("#lease-id", "10")
        self.browser.click("#lease a", "Open lease 10 in decimal")
        shows(self.browser, "#lease", "locks/of-10")

    def usage(self):
        self.put(b"blobs/" + MARKUP.encode() * 20, bytes(300_000))
        self.open("space")
        self.sees("space", "#prefixes tr:nth-child(2)", "blobs/", "293 KiB")
        self.browser.click("#prefixes a", "blobs/")
        self.sees("space-of-a-folder", "#prefixes", MARKUP, "in 1 key")
        self.open("clients")
        self.sees("clients", "#load", "of node 0", "127.0.0.1", "admin")
        shows(self.browser, "#other-nodes", "node 1", "node 2")

    def users(self):
        browser = self.browser
        self.open("users")
        browser.enter("#role-name", MARKUP)
        browser.click("#account button", "Create")
        for key, kind in [("locks/", "prefix"), ("orders/1", "key"), ("wrong", "prefix")]:
            shows(browser, "#account", "Held by nobody")
            self.type("#grant-kind", kind)
            browser.enter("#grant-key", key)
            shows(browser, "#account ul", key)
        browser.click("#account li:last-child button", "Revoke")
        self.sees("role", "#account", "Revoked", "read locks/…", "read the key orders/1")
        assert browser.count("#account li") == 2

        browser.enter("#user-name", "shop")
        shows(browser, "#account", "User shop", "does not exist")
        self.type("#rights", "write:orders/,admin")
        browser.click("#account button", "Create")
        shows(browser, "#account", "a line of its own")
        self.type("#rights", " write:orders/ \n")
        browser.click("#account button", "Create")
        self.sees("user", "#new-token", "pxs_")
        token = browser.text("#new-token")
        assert self.user("shop")["rights"] == ["write:orders/"]

        browser.enter("#user-name", "ops")
        shows(browser, "#account", "User ops")
        browser.click("#account button", "Create")
        shows(browser, "#account", "Created")
        self.type("#given-role", MARKUP)
        browser.click("#account button", "Give role")
        shows(browser, "#account", "Given")
        browser.enter("#password", "open sesame")
        self.sees("users", "#users", "The password is set", "token, password")
        assert self.user("ops")["roles"] == [MARKUP]
        return token

    def no_unasked_permission(self):
        browser, rights = self.browser, ["read:tenant\nadmin"]
        self.node.ask("PUT", "/users/odd", {"rights": rights})
        self.open("users?user=odd")
        shows(browser, "#account", "User odd")
        browser.click("#account button", "Save")
        shows(browser, "#account", "Saved")
        assert self.user("odd")["rights"] == rights
        self.node.ask("PUT", "/users/odd", {"rights": ["health"]})
        browser.click("#account button", "Save")
        shows(browser, "#account", "changed meanwhile")
        browser.click("#account button", "New token")
        browser.click("#account button", "Replace the token")
        shows(browser, "#account", "Replaced")
        assert self.user("odd")["rights"] == ["health"]
        self.node.ask("PUT", "/users/a%E2%80%AEb", {"rights": ["health"]})
        self.open("users")
        shows(browser, "#users", "a\\u{202e}b")
        self.node.ask("DELETE", "/users/a%E2%80%AEb")

    def prefixes(self, token):
        browser = self.browser
        self.sign_in(token)
        self.sees("prefix", "body", "Signed in as shop", "You may read and write orders/", "1 key at revision")
        shows(browser, "#watching", "from revision")
        assert not browser.count("main .failure") and browser.count("nav a:not([hidden])") == 3
        browser.click("nav a", "Space")
        shows(browser, "#prefixes", "orders/", "in 1 key")

        self.put(b"orders/2", b"not for ops")
        self.sign_in("wrong", "ops")
        self.sees("login", "#login-error", "invalid user ID or password")
        browser.enter("#token", "open sesame")
        self.sees("roles", "#listing", "locks/", "orders/")
        assert browser.count("#listing li") == 2
        browser.click("#listing a", "orders/")
        shows(browser, "#listing", "1 key at revision")
        assert not browser.count("main .failure")

    def removal(self):
        self.open("users?user=ops")
        self.browser.click("#account button", "Take away")
        shows(self.browser, "#account", "Taken away")
        for view, kind in [("user=ops", "user"), (f"role={MARKUP}", "role")]:
            self.open(f"users?{view}")
            shows(self.browser, "#account h2", view.partition("=")[2])
            self.browser.click("#account button", "Remove…")
            self.browser.click("#account button", f"Remove this {kind}")
            shows(self.browser, "#account", "Removed")
        assert not self.user("ops")
        self.open("users?user=admin")
        self.browser.click("#account button", "New token")
        self.browser.click("#account button", "Replace the token")
        shows(self.browser, "#account", "Replaced", "Set password")


def travel(j):
    cluster = Cluster(j, options={"election_timeout_ms": [2000, 3000]}).start()
    admin = cluster.require_token()
    with window((390, 844)) as browser:
        day = Day(browser, cluster, j.folder)
        j.step("the cluster, as its administrator")
        day.open("")
        day.sign_in(admin)
        shows(browser, "#who", "Signed in as admin")
        day.sees("cluster", "#members", "leader", "follower")
        j.step("values as JSON, in hexadecimal, and as a file")
        day.values()
        j.step("a lease is found by its ID in hexadecimal, and revoked")
        day.leases()
        j.step("space and load")
        day.usage()
        j.step("users and roles are made")
        token = day.users()
        j.step("the page gives no permission that was not typed")
        day.no_unasked_permission()
        j.step("each lands on its own keys")
        day.prefixes(token)
        j.step("users and roles are removed, and the page outlasts its own token")
        day.sign_in(admin)
        shows(browser, "#who", "admin")
        day.removal()
    cluster.close()


if __name__ == "__main__":
    main("daily work in the console", travel, own_cluster=True)
