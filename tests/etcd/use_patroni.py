#!/usr/bin/env python3
"""Patroni keeps two PostgreSQL servers available, with the store's JSON gateway as its DCS.

Patroni goes on at the client URLs of the member list, so these must be right. PostgreSQL does not
run as root: a root caller's servers run as `nobody`. See common.py for the interface.
"""

import contextlib
import json
import os
import pwd
import signal
import time
import urllib.request
from pathlib import Path

import common
from common import expect, same

VERSION, POSTGRESQL, TTL = "4.1.5", "18.6", 20


def install(folder):
    common.conda_create(folder, f"postgresql={POSTGRESQL}", "python=3.12", "pip")
    common.setup(folder / "bin/python", "-m", "pip", "install", "-q",
                 f"patroni[etcd3]=={VERSION}", "psycopg2-binary==2.9.10")


class Node:
    def __init__(self, j, name, programs, postgresql, user):
        self.j, self.name, self.bin, self.user = j, name, programs / "bin", user
        self.port, self.api = j.port(), f"127.0.0.1:{j.port()}"
        self.data, self.config = j.folder / name, j.folder / f"{name}.yml"
        self.config.write_text(json.dumps({
            "scope": j.name, "name": name,
            "etcd3": {"hosts": j.endpoints},
            "restapi": {"listen": self.api, "connect_address": self.api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": TTL, "loop_wait": 2, "retry_timeout": 8},
                "initdb": ["no-sync", {"locale": "C"}, {"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}", "connect_address": f"127.0.0.1:{self.port}",
                "data_dir": str(self.data), "bin_dir": str(postgresql / "bin"),
                "pgpass": str(j.folder / f"{name}.pgpass"),
                "authentication": {"superuser": {"username": "postgres", "password": j.name},
                                   "replication": {"username": "copier", "password": j.name}},
                "parameters": {"unix_socket_directories": "", "fsync": "off",
                               "shared_buffers": "16MB"},
                "pg_hba": ["host all,replication all 127.0.0.1/32 scram-sha-256"],
                "basebackup": {"checkpoint": "fast"},
            },
        }))
        j.cleanups.append(self.kill_postgresql)

    def start(self):
        self.process = self.j.start(
            self.name, self.bin / "python", "-m", "patroni", self.config, **self.user)

    def kill_postgresql(self):
        """Patroni detaches the server, so it is found by the pid file in its data folder."""
        with contextlib.suppress(OSError, ValueError):
            pid = int((self.data / "postmaster.pid").read_text().partition("\n")[0])
            if Path(f"/proc/{pid}/cwd").resolve() == self.data.resolve():
                os.kill(pid, signal.SIGQUIT)
                for _ in range(50):
                    if (self.data / "postmaster.pid").exists():
                        time.sleep(0.1)

    def get(self, path):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return json.load(direct.open(f"http://{self.api}{path}", timeout=10))

    def becomes(self, role, seconds):
        def has_role():
            state = self.get(f"/{role}")
            return role == "primary" or state.get("replication_state") == "streaming"

        self.j.until(f"{self.name} is the {role}", has_role, seconds, alive=[self.process])

    def sql(self, statement, **options):
        return self.j.run(
            self.bin / "psql", "-XAt", "-h", "127.0.0.1", "-p", self.port, "-U", "postgres",
            "-c", statement, env={"PGPASSWORD": self.j.name}, **options).strip()

    def shows(self, statement, wanted):
        self.j.until(f"{self.name} answers {wanted!r}", lambda: self.sql(statement) == wanted)

    def ctl(self, *words, **options):
        return self.j.run(
            self.bin / "python", self.bin / "patronictl", "-c", self.config, *words, **options)


def two_nodes(j):
    programs = postgresql = common.cached(f"patroni-{VERSION}", install)
    user = {}
    if os.geteuid() == 0:
        nobody = pwd.getpwnam("nobody")
        user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        os.chown(j.folder, nobody.pw_uid, nobody.pw_gid)
        # The cache may lie in a home that only root may enter.
        linked = ["-l"] if programs.stat().st_dev == j.folder.stat().st_dev else []
        common.setup("cp", "-a", *linked, programs, j.folder / "programs")
        programs, postgresql = j.folder / "programs", j.folder / "postgresql"
        # Python may be moved, but PostgreSQL has its paths built in.
        common.conda_create(postgresql, f"postgresql={POSTGRESQL}")
    for check in ([programs / "bin/python", "-m", "patroni", "--version"],
                  [postgresql / "bin/initdb", "--no-sync", "--locale=C", "trial"]):
        common.setup(*check, cwd=j.folder, env=j.env, **user)
    return [Node(j, name, programs, postgresql, user) for name in ("one", "two")]


def travel(j):
    one, two = two_nodes(j)
    rows = "select string_agg(n::text, ',' order by n) from t"

    j.step("the first node wins the right to initialize, and leads")
    one.start()
    one.becomes("primary", 60)
    one.sql("create table t (n int); insert into t values (1)")

    j.step("the second node finds the leader, copies it and streams")
    two.start()
    two.becomes("replica", 90)
    two.shows(rows, "1")
    two.sql("insert into t values (0)", fails="read-only")

    j.step("a change of the configuration reaches both nodes through their watches")
    one.ctl("edit-config", "--force", "-p", "work_mem=7MB")
    for node in (one, two):
        node.shows("show work_mem", "7MB")

    j.step("the leader keeps its lease for longer than the TTL")
    end = time.monotonic() + TTL + 3
    while time.monotonic() < end:
        leaders = [m["name"] for m in two.get("/cluster")["members"] if m["role"] == "leader"]
        same(leaders, ["one"], "the leader")
        time.sleep(1)

    j.step("a switchover")
    one.ctl("switchover", "--leader", "one", "--candidate", "two", "--force")
    two.becomes("primary", 60)
    one.becomes("replica", 60)
    two.sql("insert into t values (2)")
    one.shows(rows, "1,2")
    for name in ("one", "two"):
        for complaint in ("watchprefix failed", "KVCache.run", "Watch request canceled"):
            expect(complaint not in j.output(name), f"the log of {name} has {complaint!r}")

    j.step("the primary is killed; its lease runs out, and only then the replica takes over")
    j.stop(two.process, signal.SIGKILL)
    killed = time.monotonic()
    two.kill_postgresql()
    one.becomes("primary", TTL + 30)
    failover = time.monotonic() - killed
    expect(failover > TTL - 8, f"a lease of {TTL} s ended after {failover:.0f} s")
    one.shows("select pg_is_in_recovery()", "f")
    one.sql("insert into t values (3)")

    j.step("the old primary comes back as a replica")
    two.start()
    two.becomes("replica", 90)
    two.shows(rows, "1,2,3")
    members = json.loads(one.ctl("list", "-f", "json"))
    same([(m["Member"], m["Role"]) for m in members],
         [("one", "Leader"), ("two", "Replica")], "patronictl list")
    same([h["TL"] for h in json.loads(one.ctl("history", "-f", "json"))], [1, 2], "the history")

    j.step("both stop, and the cluster is removed from the store")
    for node in (two, one):
        j.stop(node.process, seconds=30)
    one.ctl("remove", j.name, input=f"{j.name}\nYes I am aware\n")
    same(json.loads(one.ctl("history", "-f", "json") or "[]"), [], "the history after removal")
    return f"{j.steps} steps, failover after {failover:.0f} s with a TTL of {TTL} s,"


if __name__ == "__main__":
    common.main(f"patroni {VERSION}", travel)
