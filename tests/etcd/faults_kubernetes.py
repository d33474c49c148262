#!/usr/bin/env python3
"""Kubernetes goes on under the faults of faults.py: it loses no object, and a watch misses nothing.

Writers create, change and delete objects. A write without a clear answer may or may not be done, so
its object is left alone from then on. Secrets are watched in the store itself, config maps in the
API server's cache. The API server drops that cache when a node ends its watch with `no leader`; a
watcher then lists again, and the changes in between are judged by that list.
"""

import collections
import http.client
import itertools
import json
import threading
import time

import common
from common import Wrong, expect, same
from faults import Faults
from use_kubernetes import KINDS, VERSION, Cluster, at, thing, value, version

WRITERS = 2
# A fault lasts at least so long, and until so many writes of each kind are acknowledged and seen.
SECONDS, WRITES = 10, 10
# `revision` is `None` where the answer doesn't tell it. An event of a deletion has the last value.
Change = collections.namedtuple("Change", "type name value revision")


def change(kind_of_event, item):
    return Change(kind_of_event, item["metadata"]["name"], value(item), int(version(item)))


def state(listing):
    return {item["metadata"]["name"]: (value(item), int(version(item))) for item in listing["items"]}


class Worker(threading.Thread):
    def __init__(self, k, kind):
        super().__init__(daemon=True)
        self.k, self.kind, self.path, self.fault, self.done = k, kind, at(kind), None, False

    def run(self):
        try:
            while not self.done:
                self.work()
        except Exception as error:
            self.fault = f"{self.kind}: {error!r}"


class Writer(Worker):
    def __init__(self, k, kind, number):
        super().__init__(k, kind)
        self.names = (f"w{number}-{count}" for count in itertools.count())
        self.deletes = itertools.cycle([False, True])
        self.acknowledged, self.unknown, self.longest, self.last = [], [], 0, time.monotonic()

    def work(self):
        name = next(self.names)
        made = self.write("POST", self.path, Change("ADDED", name, "new", None))
        path = f"{self.path}/{name}"
        changed = made and self.write("PUT", path, Change("MODIFIED", name, "changed", None), made.revision)
        if changed and next(self.deletes):
            self.write("DELETE", path, Change("DELETED", name, "changed", None))

    def write(self, method, path, wanted, after=""):
        time.sleep(0.1)
        body = None if method == "DELETE" else thing(wanted.name, wanted.value, resourceVersion=str(after))
        try:
            status, text = self.k.raw(method, f"{path}?timeout={2 * common.PATIENCE}s", body)
        except (OSError, http.client.HTTPException) as error:
            status, text = 500, repr(error)
        if status >= 500 or status == 429:
            self.unknown.append(wanted)
            return None
        # Nobody else writes the object: a conflict means that a write was lost, or done twice.
        expect(status in (200, 201), f"{method} {wanted.name}: {status} {text[:200]}")
        self.acknowledged.append(wanted._replace(revision=int(version(json.loads(text)))) if body else wanted)
        self.longest, self.last = max(self.longest, time.monotonic() - self.last), time.monotonic()
        return self.acknowledged[-1]


class Watcher(Worker):
    """Does what an informer does. `gaps` has the revisions that it has skipped by listing again."""

    def __init__(self, k, kind):
        super().__init__(k, kind)
        self.events, self.gaps = [], []
        self.list()

    def list(self):
        listing = self.k.ask("GET", self.path)
        self.listed, self.listed_at = state(listing), int(version(listing))
        self.reached = self.listed_at

    def work(self):
        time.sleep(0.1)
        # A short time limit would hide a stream that has stalled.
        with self.k.open("GET", f"{self.path}?watch=1&resourceVersion={self.reached}", seconds=3600) as stream:
            for line in stream if stream.status == 200 else []:
                event = json.loads(line)
                if event["type"] != "ERROR":
                    self.events.append(change(event["type"], event["object"]))
                    self.reached = self.events[-1].revision
                elif event["object"]["code"] == 410:
                    expect(self.kind == "configmaps", f"nothing is compacted, but: {event}")
                    return self.list_again()

    def list_again(self):
        before = self.reached
        self.k.j.until("the list is served", lambda: self.list() or True, 120)
        self.gaps.append(range(before + 1, self.reached + 1))

    def view(self, revision):
        objects = dict(self.listed)
        for event in self.events:
            if self.listed_at < event.revision <= revision:
                objects[event.name] = event.value, event.revision
                if event.type == "DELETED":
                    del objects[event.name]
        return objects


def judge(acknowledged, unknown, events, gaps, objects):
    """Compares the writes of one kind with the events of its watch and the final `objects`."""
    for earlier, later in zip(events, events[1:]):
        expect(earlier.revision < later.revision, f"the watch has {later} after {earlier}")
    seen = {event[:3]: event.revision for event in events}
    same(len(seen), len(events), "the number of distinct events")
    same(set(seen) - {write[:3] for write in acknowledged + unknown}, set(), "events that nobody has caused")
    last = {}
    for write in acknowledged:
        if write[:3] in seen:
            expect(write.revision in (None, seen[write[:3]]), f"the event of {write} is at {seen[write[:3]]}")
        elif write.revision:
            expect(any(write.revision in gap for gap in gaps), f"the watch has missed {write}")
        else:
            expect(any(last[write.name].revision < gap[-1] for gap in gaps if gap), f"the watch has missed {write}")
        last[write.name] = write
    perhaps = {write.name: write for write in unknown}

    def is_result(write, found):
        if not write or write.type == "DELETED":
            return found is None
        return found is not None and found[0] == write.value and write.revision in (None, found[1])

    for name in {*last, *objects}:
        found = objects.get(name)
        expect(is_result(last.get(name), found) or (name in perhaps and is_result(perhaps[name], found)),
               f"{name} is {found} after {last.get(name)}")


def travel(j):
    k, faults = Cluster(j), Faults(j)
    j.endpoints = [*faults.cluster.endpoints, faults.spare.http]
    j.step("the API server becomes ready")
    k.start(compaction="0")
    k.kubectl("create", "namespace", "shop")
    watchers = {kind: Watcher(k, kind) for kind in KINDS}
    writers = {kind: [Writer(k, kind, number) for number in range(WRITERS)] for kind in KINDS}
    all_writers = [writer for kind in KINDS for writer in writers[kind]]
    workers = [*watchers.values(), *all_writers]

    def check():
        if failed := [worker.fault for worker in workers if worker.fault]:
            raise Wrong("; ".join(failed))

    def acknowledged(kind):
        return [write for writer in writers[kind] for write in writer.acknowledged]

    def goes_on():
        began, before = time.monotonic(), {kind: len(acknowledged(kind)) for kind in KINDS}
        time.sleep(SECONDS)
        for kind, watcher in watchers.items():
            check()
            j.until(f"{kind} are written", lambda kind=kind: len(acknowledged(kind)) >= before[kind] + WRITES, 60,
                    alive=[k.server])
            # The API server needs up to 40 s to give up a paused node.
            newest = max(write.revision or 0 for write in acknowledged(kind))
            j.until(f"the watch of {kind} goes on", lambda w=watcher, n=newest: w.fault or w.reached >= n, 90)
        check()
        writes = sum(len(acknowledged(kind)) - before[kind] for kind in KINDS)
        print(f"          {writes} writes in {time.monotonic() - began:.0f} s, and the watches follow", flush=True)

    for worker in workers:
        worker.start()
    faults.inflict(goes_on)

    j.step("every acknowledged write is in the store, and was shown once by the watch")
    for writer in all_writers:
        writer.done = True
    for writer in all_writers:
        writer.join()
    for kind, watcher in watchers.items():
        end = change("ADDED", k.ask("POST", at(kind), thing("end", "end")))
        j.until(f"the watch of {kind} is at the end", lambda w=watcher, n=end.revision: w.fault or w.reached >= n)
        check()
        objects = state(k.ask("GET", f"{at(kind)}?resourceVersion={end.revision}&resourceVersionMatch=Exact"))
        unknown = [write for writer in writers[kind] for write in writer.unknown]
        judge([*acknowledged(kind), end], unknown, watcher.events, watcher.gaps, objects)
        mistaken = set(watcher.view(end.revision).items()) ^ set(objects.items())
        same(mistaken, set(), f"{kind} in which the watcher and the store differ")
        print(f"          {kind}: {len(acknowledged(kind))} writes acknowledged, {len(unknown)} not; "
              f"{len(watcher.events)} events, listed again {len(watcher.gaps)} times")
    j.stop(k.server)
    faults.replay()
    writes, longest = sum(len(acknowledged(kind)) for kind in KINDS), max(writer.longest for writer in all_writers)
    return f"{writes} writes, at most {longest:.0f} s between two of a writer,"


if __name__ == "__main__":
    common.main(f"kubernetes {VERSION} under faults", travel, own_cluster=True)
