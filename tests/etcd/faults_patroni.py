#!/usr/bin/env python3
"""Patroni never fails over because of the faults of faults.py.

Each fault hits the node that the primary's Patroni talks to, which is made the leader first, and
lasts longer than the TTL of Patroni's leader key.
"""

import json
import re
import time

import common
from common import expect, same
from faults import Faults
from use_patroni import TTL, VERSION, two_nodes

# What Patroni logs when it gives up the lead, takes it over, or fails to keep it.
ALARMS = r"(?i)^.*(demot|promot|failed to update leader lock|cleared rewind state).*$"


def travel(j):
    faults = Faults(j)
    j.endpoints = faults.cluster.endpoints
    one, two = two_nodes(j)
    j.step("a primary and a replica start")
    one.start()
    one.becomes("primary", 60)
    one.sql("create table t (n int)")
    two.start()
    two.becomes("replica", 90)
    facts = "select pg_postmaster_start_time(), pg_is_in_recovery(), timeline_id from pg_control_checkpoint()"
    at_first = [node.sql(facts) for node in (one, two)]
    logged = {name: len(j.output(name)) for name in ("one", "two")}
    rows = 0

    def in_use():
        chosen = re.findall(r"Selected new etcd server http://(\S+)", j.output("one"))
        expect(chosen, "Patroni has not logged which node it uses")
        return chosen[-1]

    def goes_on():
        nonlocal rows
        end = time.monotonic() + TTL + 5
        while time.monotonic() < end:
            one.sql("insert into t values (1)")
            rows += 1
            for name, start in logged.items():
                alarm = re.search(ALARMS, j.output(name)[start:], re.M)
                expect(not alarm, f"{name} has logged: {alarm and alarm[0]}")
            time.sleep(1)
        # Both have reached the store during the fault.
        for node in (one, two):
            silence = time.time() - node.get("/patroni")["dcs_last_seen"]
            expect(silence < TTL, f"{node.name} has not reached the store for {silence:.0f} s")
        same([node.sql(facts) for node in (one, two)], at_first, "start, role and timeline of both servers")

    faults.inflict(goes_on, in_use)

    j.step("the leader and the timeline are the first ones, and the replica has every row")
    members = json.loads(one.ctl("list", "-f", "json"))
    same([(m["Member"], m["Role"], m["TL"]) for m in members], [("one", "Leader", 1), ("two", "Replica", 1)], "members")
    same(json.loads(one.ctl("history", "-f", "json") or "[]"), [], "the history of failovers")
    two.shows("select count(*) from t", str(rows))
    for node in (two, one):
        j.stop(node.process, seconds=30)
    faults.replay()
    return f"no failover, {rows} rows written"


if __name__ == "__main__":
    common.main(f"patroni {VERSION} under faults", travel, own_cluster=True)
