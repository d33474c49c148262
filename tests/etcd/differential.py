#!/usr/bin/env python3
"""Sends the same seeded random calls to two stores and compares the answers field by field.

Both stores should be fresh, and nobody else may use them: EVERY KEY AND LEASE IS DELETED. Calls
come in rounds. Between rounds both stores are emptied and brought to the same revision, which also
lets a difference be replayed and cut down to the fewest and smallest calls that show it.

Not compared: cluster_id, member_id, raft_term; the order of leases and of a lease's keys; the exact
remaining TTL; how events are batched (but a revision must not be split); the text of the error for
a body that is no valid JSON. Leases do not expire here, and compaction is always physical.

No difference from etcd 3.5.30 is allowed in these calls. The deliberate ones are in other calls: the
version, the new fields of Status, HashKV and Snapshot, and who may call Status and AuthStatus.
versions.py lists and checks each of them.

Exit status: 0 no difference, 1 a difference, 2 could not be tried. The last line is the verdict.
"""

import argparse
import base64
import collections
import contextlib
import http.client
import itertools
import json
import os
import queue
import random
import re
import socket
import sys
import threading
import time
from dataclasses import dataclass

import common

PACKAGES = ("aetcd==1.0.0", "grpcio==1.86.1", "protobuf==7.37.1")
try:
    import grpc
    from aetcd.rpc import rpc_pb2
    from google.protobuf.json_format import MessageToDict
except ImportError:
    try:
        python = common.venv("differential-1", *PACKAGES) / "bin/python"
        if sys.executable == str(python):
            raise common.Untried("the installed packages cannot be imported")
    except common.Untried as error:
        print(f"NOT TRIED differential: {error}")
        sys.exit(2)
    os.execv(python, [str(python), *sys.argv])

# Method -> gRPC service, name of its messages, path at the gateway.
METHODS = {
    "Range": ("KV", "Range", "kv/range"),
    "Put": ("KV", "Put", "kv/put"),
    "DeleteRange": ("KV", "DeleteRange", "kv/deleterange"),
    "Txn": ("KV", "Txn", "kv/txn"),
    "Compact": ("KV", "Compaction", "kv/compaction"),
    "LeaseGrant": ("Lease", "LeaseGrant", "lease/grant"),
    "LeaseRevoke": ("Lease", "LeaseRevoke", "lease/revoke"),
    "LeaseKeepAlive": ("Lease", "LeaseKeepAlive", "lease/keepalive"),
    "LeaseTimeToLive": ("Lease", "LeaseTimeToLive", "lease/timetolive"),
    "LeaseLeases": ("Lease", "LeaseLeases", "lease/leases"),
}
ENUMS = {
    "sort_order": ["NONE", "ASCEND", "DESCEND"],
    "sort_target": ["KEY", "VERSION", "CREATE", "MOD", "VALUE"],
    "result": ["EQUAL", "GREATER", "LESS", "NOT_EQUAL"],
    "target": ["VERSION", "CREATE", "MOD", "VALUE", "LEASE"],
    "filters": ["NOPUT", "NODELETE"],
}
# At most twelve keys: beyond that, etcd's order of keys that tie in a sort is arbitrary.
KEYS = [b"a", b"a/", b"a/1", b"a/2", b"a\0", b"b", b"b/1", b"c", b"\0", b"\xff", b"\xff\xff"]
VALUES = [b"", b"0", b"1", b"10", b"2", b"\xfe\0"]
LEASES = [1, 2, 3, 2**63 - 1, -5]
EVERYTHING = {"key": b"\0", "range_end": b"\0"}
TIMEOUT = 10 * common.PATIENCE


@dataclass(frozen=True)
class Now:
    """A number that is looked up when the call is made: the revision, a field of a key, or
    (`field` "first") the revision at which the round began."""

    plus: int
    key: bytes = b""
    field: str = ""


def flat(txn):
    for operation in txn.get("success", []) + txn.get("failure", []):
        yield operation
        yield from flat(operation.get("request_txn", {}))


class Generator:
    def __init__(self, seed, gateway, without):
        self.r, self.gateway, self.without = random.Random(seed), gateway, without

    def chance(self, p, feature=None):
        return self.r.random() < p and feature not in self.without

    def some(self, **fields):
        """Each field is (probability, choices); `--without` removes it by its name."""
        return {name: self.r.choice(choices) for name, (p, choices) in fields.items()
                if self.chance(p, name)}

    def key(self):
        return b"" if self.chance(0.01, "empty_key") else self.r.choice(KEYS)

    def span(self, p=0.5):
        key = self.key()
        if not self.chance(p):
            return {"key": key}
        ends = [b"\0", b"\0", b"a0", b"c", b"\xff", key + b"\0", self.r.choice(KEYS)]
        if self.chance(0.3):
            return dict(EVERYTHING)
        return {"key": key, "range_end": self.r.choice(ends)}

    def revision(self):
        if self.chance(0.06, "odd_revision"):
            return self.r.choice([-1, -7, 0, 1, 2**62])
        return Now(self.r.choice([2, 1, 0, 0, -1, -1, -2, -3, -5, -8, -13]))

    def range(self):
        bound = (0.08, [self.revision()])
        return self.span(0.75) | self.some(
            limit=(0.35, [1, 1, 2, 3, -1]), revision=(0.25, [self.revision()]),
            sort_order=(0.3, [1, 2]), sort_target=(0.3, [1, 2, 3, 4]), serializable=(0.1, [True]),
            keys_only=(0.15, [True]), count_only=(0.1, [True]), min_mod_revision=bound,
            max_mod_revision=(0.08, [self.revision()]), max_create_revision=bound,
            min_create_revision=(0.08, [self.revision()]),
        )

    def put(self):
        put = {"key": self.key()} | self.some(
            lease=(0.25, LEASES), prev_kv=(0.3, [True]), ignore_value=(0.06, [True]),
            ignore_lease=(0.06, [True]),
        )
        if "ignore_value" not in put or self.chance(0.2):
            put["value"] = self.r.choice(VALUES)
        return put

    def delete(self):
        return self.span(0.25) | self.some(prev_kv=(0.5, [True]))

    def compare(self):
        compare = self.span(0.25 * ("range_compare" not in self.without))
        target = self.r.randrange(5)
        compare |= {"target": target, "result": self.r.randrange(4)}
        if self.chance(0.05, "odd_compare"):
            target = self.r.randrange(6)
        if target < 5:
            field = ["version", "create_revision", "mod_revision", "value", "lease"][target]
            near = [0] + [Now(plus, compare["key"], field) for plus in (0, 0, 1, -1)]
            choices = {"value": VALUES, "lease": [0, *LEASES]}.get(field, near)
            compare[field] = self.r.choice(choices)
        return compare

    def operation(self, depth):
        if depth < 2 and self.chance(0.15, "nested"):
            return {"request_txn": self.txn(depth + 1)}
        if self.chance(0.005, "empty_op"):
            return {}
        name, make = self.r.choice([("put", self.put), ("put", self.put), ("range", self.range),
                                    ("range", self.range), ("delete_range", self.delete)])
        return {f"request_{name}": make()}

    def txn(self, depth=0):
        if self.chance(0.01, "many_ops"):
            many = [{"request_range": {"key": b"a"}}] * self.r.choice([64, 126, 127, 128, 129])
            return {self.r.choice(["success", "failure"]): many}
        txn = {
            "compare": [self.compare() for _ in range(self.r.choice([0, 1, 1, 1, 2]))],
            "success": [self.operation(depth) for _ in range(self.r.randrange(4))],
            "failure": [self.operation(depth) for _ in range(self.r.randrange(3))],
        }
        # etcd's check for duplicate keys misses some deleted ranges, and etcd panics when a put
        # then needs the value or the lease of a key that the transaction has deleted.
        operations = list(flat(txn))
        if any("range_end" in op.get("request_delete_range", {}) for op in operations):
            for put in (op.get("request_put", {}) for op in operations):
                put.pop("ignore_value", None)
                put.pop("ignore_lease", None)
        return txn

    def lease(self):
        return {"ID": 0 if self.chance(0.05) else self.r.choice(LEASES)}

    def grant(self):
        odd = self.chance(0.15, "odd_ttl")
        ttls = [-1, 0, 1, 9_000_000_000, 9_000_000_001] if odd else [3600, 7200]
        return self.lease() | {"TTL": self.r.choice(ttls)}

    def watch(self):
        creates = [
            self.span(0.7) | self.some(
                start_revision=(0.7, [self.revision()]), prev_kv=(0.5, [True]),
                filters=(0.3, [[0], [1], [0], [1], [0, 1]]), watch_id=(0.2, [1, 7]),
                fragment=(0.1, [True]),
            )
            for _ in range(1 if self.gateway else self.r.choice([1, 1, 2]))
        ]
        writes = ["Put", "Put", "DeleteRange", "Txn", "Txn", "LeaseRevoke"]
        return {"create": creates,
                "meanwhile": [self.step(writes) for _ in range(self.r.randrange(4))]}

    def large(self):
        return {"key": b"c", "value": b"x" * self.r.choice([1_500_000, 1_600_000])}

    def odd_body(self):
        return {"path": self.r.choice(["kv/range", "kv/range", "kv/txn", "kv/nothing"]),
                "body": self.r.choice([
                    "", "{}", "{", "[]", '{"key": "!"}', '{"key": 5}', '{"key": "YQ=="} trailing',
                    '{"key": "YQ==", "unknown": 1}', '{"key": "YQ==", "limit": null}',
                    '{"key": "YQ==", "limit": "x"}', '{"key": "YQ==", "sort_order": "DESCEND"}',
                ])}

    def step(self, among=None):
        makers = {
            "Put": (24, self.put), "Range": (20, self.range), "Txn": (24, self.txn),
            "DeleteRange": (5, self.delete), "Watch": (5, self.watch),
            "Compact": (3, lambda: {"revision": self.revision(), "physical": True}),
            "LeaseGrant": (8, self.grant), "LeaseRevoke": (2, self.lease),
            "LeaseKeepAlive": (2, self.lease), "LeaseLeases": (1, dict),
            "LeaseTimeToLive": (4, lambda: self.lease() | self.some(keys=(0.7, [True]))),
            "Large": (0.1, self.large), "Body": (1.5 * self.gateway, self.odd_body),
        }
        names = [name for name in among or makers if name not in self.without]
        name = self.r.choices(names, [makers[name][0] for name in names])[0]
        step = {"method": "Put" if name == "Large" else name, "request": makers[name][1]()}
        if self.gateway:
            step |= self.some(camel_case=(0.2, [True]), bare_numbers=(0.4, [True]),
                              enum_numbers=(0.3, [True]))
        return step


class Grpc:
    def __init__(self, endpoint):
        self.channel = grpc.insecure_channel(endpoint, [
            ("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", -1)])

    @staticmethod
    def plain(message):
        return MessageToDict(message, preserving_proto_field_name=True)

    @staticmethod
    def failure(error):
        return {"error": error.details(), "code": error.code().name}

    def call(self, step):
        method = step["method"]
        service, name, _ = METHODS[method]
        body = getattr(rpc_pb2, f"{name}Request")(**step["request"]).SerializeToString()
        path = f"/etcdserverpb.{service}/{method}"
        try:
            if method == "LeaseKeepAlive":
                answer = b"".join(self.channel.stream_stream(path)(iter([body]), timeout=TIMEOUT))
            else:
                answer = self.channel.unary_unary(path)(body, timeout=TIMEOUT)
        except grpc.RpcError as error:
            return self.failure(error)
        return self.plain(getattr(rpc_pb2, f"{name}Response").FromString(answer))

    @contextlib.contextmanager
    def watch(self, _step, answers):
        """Yields a function that sends a request; what comes back is put into `answers`."""
        requests = queue.Queue()
        call = self.channel.stream_stream("/etcdserverpb.Watch/Watch")(iter(requests.get, None))

        def read():
            try:
                for answer in call:
                    answers.put(self.plain(rpc_pb2.WatchResponse.FromString(answer)))
                answers.put({"error": "the stream ended"})
            except grpc.RpcError as error:
                answers.put(self.failure(error))

        threading.Thread(target=read, daemon=True).start()
        try:
            yield lambda request: requests.put(rpc_pb2.WatchRequest(**request).SerializeToString())
        finally:
            requests.put(None)
            call.cancel()


class Gateway:
    def __init__(self, endpoint):
        self.endpoint = endpoint

    def spell(self, value, step, name=None):
        """A request as JSON, in one of the spellings that etcd takes."""
        if isinstance(value, dict):
            camel = step.get("camel_case")
            return {re.sub("_(.)", lambda m: m[1].upper(), k) if camel else k:
                    self.spell(v, step, k) for k, v in value.items()}
        if isinstance(value, list):
            return [self.spell(item, step, name) for item in value]
        if isinstance(value, bytes):
            return base64.b64encode(value).decode()
        if name in ENUMS:
            return value if step.get("enum_numbers") else ENUMS[name][value]
        return value if isinstance(value, bool) or step.get("bare_numbers") else str(value)

    def post(self, path, body, timeout):
        connection = http.client.HTTPConnection(self.endpoint, timeout=timeout)
        connection.request("POST", f"/v3/{path}", body, {"Content-Type": "application/json"})
        return connection

    def call(self, step):
        request, odd = step["request"], step["method"] == "Body"
        path = request["path"] if odd else METHODS[step["method"]][2]
        body = request["body"] if odd else json.dumps(self.spell(request, step))
        try:
            with contextlib.closing(self.post(path, body, TIMEOUT)) as connection:
                response = connection.getresponse()
                text = response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            return {"error": repr(error), "code": "UNAVAILABLE"}
        try:
            answer = dict(json.loads(text))
        except (ValueError, TypeError):
            answer = {"text": text}
        # Upstream's gateway repeats the message in this field, and Debian's lacks it.
        if "message" in answer and answer.get("error") == answer["message"]:
            del answer["error"]
        if odd and response.status != 200:
            return {"http": response.status, "code": answer.get("code")}
        return answer | {"http": response.status, "type": response.getheader("Content-Type")}

    @contextlib.contextmanager
    def watch(self, step, answers):
        sockets = []

        def read(request):
            try:
                connection = self.post("watch", json.dumps(self.spell(request, step)), 6 * TIMEOUT)
                sockets.append(connection.sock)
                with contextlib.closing(connection):
                    for line in connection.getresponse():
                        message = json.loads(line)
                        answers.put(message.get("result") or {"error": message})
                answers.put({"error": "the stream ended"})
            except (OSError, ValueError, http.client.HTTPException) as error:
                answers.put({"error": repr(error)})

        try:
            yield lambda request: threading.Thread(target=read, args=[request], daemon=True).start()
        finally:
            for sock in sockets:
                with contextlib.suppress(OSError):
                    sock.shutdown(socket.SHUT_RDWR)


def call(store, method, **request):
    return store.call({"method": method, "request": request})


def revision_of(answer):
    return int(answer.get("header", {}).get("revision", 0))


class Watching:
    """One stream: creates watches, writes, and collects all that the watches say about it."""

    def __init__(self, store, step):
        self.store, self.step, self.answers = store, step, queue.Queue()
        self.seen = {"created": [], "meanwhile": [], "watches": {}}
        self.reached, self.ended = collections.defaultdict(int), set()

    def take(self, seconds):
        try:
            answer = self.answers.get(timeout=seconds)
        except queue.Empty:
            return False
        if "error" in answer:
            self.seen["stream"] = answer
        elif answer.get("created"):
            self.seen["created"].append(answer)
        else:
            name = answer.get("watch_id", "0")
            watch = self.seen["watches"].setdefault(name, {})
            if events := answer.get("events"):
                revisions = [int(event["kv"]["mod_revision"]) for event in events]
                if revisions[0] == self.reached[name] and not watch.pop("fragment", False):
                    watch["a revision was split"] = True
                if revisions[-1] > revision_of(answer):
                    watch["an event is newer than its header"] = True
                if answer.get("fragment"):
                    watch["fragment"] = True
                else:
                    watch.pop("fragment", None)
                self.reached[name] = revisions[-1]
                watch.setdefault("events", []).extend(events)
            else:
                watch.setdefault("other", []).append(answer)
            if answer.get("canceled"):
                self.ended.add(name)
        return True

    def wait(self, what, done):
        while not done() and "stream" not in self.seen:
            if not self.take(TIMEOUT):
                self.seen["stream"] = {"error": f"no {what} in time"}

    def run(self):
        request, live = self.step["request"], {}
        with self.store.watch(self.step, self.answers) as send:
            for count, create in enumerate(request.get("create", []), 1):
                send({"create_request": create})
                self.wait("creation", lambda n=count: len(self.seen["created"]) >= n)
                if "stream" in self.seen:
                    return self.seen
                if not self.seen["created"][-1].get("canceled"):
                    live[self.seen["created"][-1].get("watch_id", "0")] = create
            self.seen["meanwhile"] = [perform(self.store, s) for s in request.get("meanwhile", [])]
            # A put and a delete of each watched key mark the end of what there is to wait for.
            marks, ends = {}, {}
            for name, create in live.items():
                key = create.get("key") or b"\0"
                both = [revision_of(call(self.store, "Put", key=key, value=b"end")),
                        revision_of(call(self.store, "DeleteRange", key=key))]
                ends[name] = both[1]
                marks[name] = max((mark for kind, mark in enumerate(both)
                                   if kind not in create.get("filters", [])
                                   and mark >= create.get("start_revision", 0)), default=0)
            for name, mark in marks.items():
                start = live[name].get("start_revision", 0)
                if not mark and "compacted" in str(
                        call(self.store, "Range", key=b"a", revision=start)):
                    mark = float("inf")
                self.wait("event", lambda n=name, m=mark: self.reached[n] >= m or n in self.ended)
            # A watch that no mark passes should be silent.
            if 0 in marks.values():
                self.take(0.2)
            if isinstance(self.store, Grpc):
                for name in sorted(set(live) - self.ended):
                    send({"cancel_request": {"watch_id": int(name)}})
                    self.wait("cancellation", lambda n=name: n in self.ended)
        # Whether a watch has also seen the marks of a later one is a matter of timing.
        for name, end in ends.items():
            watch = self.seen["watches"].setdefault(name, {})
            watch["events"] = [event for event in watch.get("events", [])
                               if int(event["kv"]["mod_revision"]) <= end]
        return self.seen


def perform(store, step):
    method, request = step["method"], step["request"]
    if method == "Watch":
        return Watching(store, step).run()
    answer = store.call(step)
    if method == "LeaseGrant" and "ID" in answer:
        if not request.get("ID") or request.get("TTL", 0) < 60:
            call(store, "LeaseRevoke", ID=int(answer["ID"]))
        if not request.get("ID"):
            answer["ID"] = "positive" if int(answer["ID"]) > 0 else answer["ID"]
    elif method == "LeaseTimeToLive":
        answer.get("keys", []).sort()
        if "grantedTTL" in answer and 0 <= int(answer["grantedTTL"]) - int(answer["TTL"]) < 600:
            answer["TTL"] = "nearly all"
    elif method == "LeaseLeases":
        answer.get("leases", []).sort(key=str)
    return answer


def differences(a, b, path=""):
    if isinstance(a, dict) and isinstance(b, dict):
        for name in dict.fromkeys([*a, *b]):
            if name not in ("cluster_id", "member_id", "raft_term"):
                yield from differences(a.get(name), b.get(name), f"{path}.{name}")
    elif isinstance(a, list) and isinstance(b, list):
        for index, pair in enumerate(itertools.zip_longest(a, b)):
            found = list(differences(*pair, f"{path}[{index}]"))
            if found and len(a) != len(b):
                yield f"{path}[{index}] (of {len(a)} and {len(b)})", *pair
                return
            yield from found
    elif a != b or type(a) is not type(b):
        yield path, a, b


def smaller(value):
    """Every copy of `value` with one element or field left out."""
    if isinstance(value, list):
        for index, item in enumerate(value[:8]):
            yield value[:index] + value[index + 1:]
            for less in smaller(item):
                yield [*value[:index], less, *value[index + 1:]]
    elif isinstance(value, dict):
        for name, item in value.items():
            if name not in ("method", "request", "physical", "path", "body", "key"):
                yield {k: v for k, v in value.items() if k != name}
            for less in smaller(item):
                yield value | {name: less}


def anchored(value, sent, first):
    """`value` with its revisions counted from the start of the round, not from the present."""
    if isinstance(value, Now) and not value.field:
        return Now(sent - first, field="first")
    if isinstance(value, dict):
        return {name: anchored(item, sent[name], first) for name, item in value.items()}
    if isinstance(value, list):
        return [anchored(*pair, first) for pair in zip(value, sent)]
    return value


@dataclass
class Difference:
    steps: list
    sent: list
    first_revision: int
    fields: list
    idle: set  # the earlier steps that changed nothing

    @property
    def kind(self):
        path = re.sub(r"\[\d+\]|\.-?\d+| \(.*", "", self.fields[0][0])
        path = re.sub(r"(\.responses\.response_txn)+", "", path)
        return self.steps[-1]["method"] + path

    def show(self):
        def short(thing):
            return re.sub(r"x{50,}", lambda m: f"x * {len(m[0])}", repr(thing))[:700]

        print(f"  on empty stores at revision {self.first_revision}:")
        for step in self.sent:
            style = [name for name in step if name not in ("method", "request")]
            print("   ", step["method"], short(step["request"]), *style)
        for path, a, b in self.fields[:5]:
            print(f"  {path}\n    A: {short(a)}\n    B: {short(b)}")


class Pair:
    def __init__(self, stores, ignored):
        self.stores, self.ignored = stores, ignored
        self.outcomes, self.last = collections.Counter(), "the start"

    def dump(self):
        dumps = [call(store, "Range", **EVERYTHING) for store in self.stores]
        self.revision = revision_of(dumps[0])
        if not self.revision:
            raise common.Untried(f"A does not answer after {self.last!r:.1500}: {dumps[0]}")
        self.kvs = {base64.b64decode(kv["key"]): kv for kv in dumps[0].get("kvs", [])}
        return dumps

    def reset(self):
        revisions = []
        for store in self.stores:
            listed = call(store, "LeaseLeases")
            known = [int(lease["ID"]) for lease in listed.get("leases", [])]
            for lease in known if revision_of(listed) else LEASES:
                call(store, "LeaseRevoke", ID=lease)
            call(store, "DeleteRange", **EVERYTHING)
            revisions.append(revision_of(call(store, "Put", key=b"a")))
        for name, store, revision in zip("AB", self.stores, revisions):
            common.expect(0 <= max(revisions) - revision < 10_000 and revision,
                          f"{name} cannot be brought to revision {max(revisions)}")
            for _ in range(max(revisions) - revision):
                call(store, "Put", key=b"a")
            last = revision_of(call(store, "DeleteRange", key=b"a"))
            call(store, "Compact", revision=last, physical=True)

    def resolve(self, value):
        if isinstance(value, Now) and value.field == "first":
            return self.first + value.plus
        if isinstance(value, Now):
            base = self.kvs.get(value.key, {}).get(value.field, 0) if value.field else self.revision
            return int(base) + value.plus
        if isinstance(value, dict):
            return {name: self.resolve(item) for name, item in value.items()}
        return [self.resolve(item) for item in value] if isinstance(value, list) else value

    def play(self, steps, count=False):
        self.dump()
        sent, idle, self.first = [], set(), self.revision
        # Revisions that deleted a key and put it again. If etcd compacts to one of them, it loses
        # the put, and panics at the next read of the key.
        recreating = set()
        for step in steps:
            sent.append(self.resolve(step))
            while step["method"] == "Compact" and sent[-1]["request"].get("revision") in recreating:
                sent[-1]["request"]["revision"] -= 1
            self.last, before, keys_before = sent[-1], self.revision, self.kvs
            answers = [perform(store, sent[-1]) for store in self.stores]
            if count:
                outcome = answers[0].get("error") or answers[0].get("message")
                self.outcomes[step["method"], str(outcome or "ok")] += 1
            fields = [*differences(*answers), *differences(*self.dump(), ".afterwards")]
            if self.revision > before and any(
                    int(kv["create_revision"]) == self.revision and key in keys_before
                    for key, kv in self.kvs.items()):
                recreating.add(self.revision)
            fields = [field for field in fields
                      if not any(re.search(p, step["method"] + field[0]) for p in self.ignored)]
            if fields:
                return Difference(steps[:len(sent)], sent, self.first, fields, idle)
            refused = "error" in answers[0] or "code" in answers[0]
            silent = step["method"] in ("LeaseGrant", "LeaseRevoke", "Compact", "Watch")
            if self.revision == before and (refused or not silent):
                idle.add(len(sent) - 1)
        return None

    def shrink(self, found, seconds, same_kind):
        """Without `same_kind`, any difference in the same method will do."""
        deadline = time.monotonic() + seconds

        def attempt(steps):
            nonlocal found
            if time.monotonic() > deadline:
                return False
            try:
                self.reset()
            except common.Wrong:
                return False
            again = self.play(steps)
            width = None if same_kind else 1
            if again and again.kind.split(".")[:width] == found.kind.split(".")[:width]:
                found = again
                return True
            return False

        def drop_steps():
            size = len(found.steps) - 1
            while size:
                start = 0
                while start < len(found.steps) - 1:
                    *earlier, last = found.steps
                    if not attempt([*earlier[:start], *earlier[start + size:], last]):
                        start += size
                size //= 2

        def spellings():
            """Revisions relative to the present, to the start of the round, and as they were."""
            return found.steps, anchored(found.steps, found.sent, found.first_revision), found.sent

        if not any(attempt(steps[-1:]) for steps in spellings()):
            for which in (0, 1, 2):
                if attempt([s for i, s in enumerate(spellings()[which]) if i not in found.idle]):
                    drop_steps()
        while any(attempt(steps) for steps in smaller(found.steps) if steps):
            pass
        if time.monotonic() > deadline:
            print("  (this may not be the shortest example: --shrink gives it more time)")
        return found


def compare(args):
    endpoints = [common.loopback_endpoints(text)[0] for text in (args.a, args.b)]
    pair = Pair([(Gateway if args.gateway else Grpc)(e) for e in endpoints], args.ignore)
    a, b = pair.dump()
    common.expect(revision_of(b), f"B does not answer: {b}")
    if max(revision_of(a), revision_of(b)) > 1:
        pair.reset()
    generator = Generator(args.seed, args.gateway, set(args.without.split(",")))
    kinds, done = collections.Counter(), 0
    while done < args.steps:
        steps = [generator.step() for _ in range(min(args.round, args.steps - done))]
        found = pair.play(steps, count=True)
        done += len(found.steps if found else steps)
        if found:
            kinds[found.kind] += 1
            if kinds[found.kind] == 1:
                print(f"step {done} differs: {found.kind}", flush=True)
                pair.shrink(found, args.shrink, same_kind=args.keep_going).show()
            if not args.keep_going:
                break
        pair.reset()
    if args.verbose:
        for (method, outcome), count in sorted(pair.outcomes.items()):
            print(f"{count:6} {method}: {outcome}")
    scope = f"{done} steps over {'the gateway' if args.gateway else 'gRPC'}, seed {args.seed}"
    common.expect(not kinds, f"{scope}: {dict(kinds)}")
    return f"no difference in {scope}"


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("a", metavar="A_ENDPOINT", help="the reference, HOST:PORT (of a list, the first)")
    add("b", metavar="B_ENDPOINT", help="the store that is judged")
    add("--seed", type=int, default=1)
    add("--steps", type=int, default=2000)
    add("--gateway", action="store_true", help="use the JSON gateway instead of gRPC")
    add("--round", type=int, default=100, help="steps until the stores are emptied")
    add("--shrink", type=float, default=60, help="seconds for cutting down a difference")
    add("--keep-going", action="store_true", help="show one example of each kind of difference")
    add("--ignore", action="append", default=[], metavar="REGEX",
        help="pass over fields whose method and path match, as in 'Txn.*header'")
    add("--without", default="", metavar="NAME,...",
        help="methods (Watch), optional fields (sort_target), or Large, Body, nested, many_ops, "
             "range_compare, empty_key, empty_op, odd_revision, odd_compare, odd_ttl")
    add("--verbose", action="store_true", help="count A's outcomes by method")
    try:
        code, verdict = 0, f"RIGHT differential: {compare(parser.parse_args())}"
    except common.Wrong as error:
        code, verdict = 1, f"WRONG differential: {error}"
    except common.Untried as error:
        code, verdict = 2, f"NOT TRIED differential: {error}"
    print(verdict)
    return code


if __name__ == "__main__":
    sys.exit(main())
