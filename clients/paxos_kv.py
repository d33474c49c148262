"""A replicated key-value store as a dictionary, over its HTTP interface.

A value is anything that JSON can hold. Text that another client wrote and that Python cannot read
as JSON is returned as a string. An absent key has the value None, and writing None deletes a key,
as in the client of the Go original.

There are also records with revisions, transactions, watches of a prefix, leases and locks. There, a
value of type `bytes` is stored as it is.

Every call that does not wait for a change or a lock ends within its `timeout`, and raises one of
these:

- `OutcomeUnknown`: the write was done once, or not at all;
- `TimeoutError`: no node did it in time, and none will;
- `ValueError`: the request itself is wrong, so it is of no use to repeat it.

Needs Python 3.9 or later, and no other package.
"""

from __future__ import annotations

import base64
import collections
import contextlib
import dataclasses
import http.client
import ipaddress
import json
import math
import os
import random
import socket
import ssl
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from typing import Any, ClassVar, cast

_ANSWER_MAX = 1 << 30  # The longest answer that is read, in bytes.
_SHOWN = 200  # Bytes of a foreign answer that a message shows.
_POLL = 2.5  # How long one node has for a read that waits for a change, in seconds.
_VERSION_MAX = (1 << 53) - 1  # A key with this version keeps it when it is deleted.
_SILENCE = 6.0  # How long a watch waits for a line, in seconds. An idle node sends one every 2 s.
_PAGE_BYTES = 4 << 20  # About how many bytes the pages of a listing have, after the first.
# The longest path of a read. Nodes take 64 KiB, and proxies less.
_PATH_BYTES_MAX = 4000
# The longest key that a node takes.
_KEY_BYTES_MAX = 128 << 10
_RETRY = 0.1  # The pause of a thread in the background after a failure, in seconds.
_DRIFT = 0.01  # The part of a TTL that is not relied on, since a node's clock may run faster.
# The TLS alerts by which a server refuses a handshake, as OpenSSL's reasons end.
_REFUSALS = (
    "ALERT_ACCESS_DENIED",
    "ALERT_BAD_CERTIFICATE",
    "ALERT_CERTIFICATE_EXPIRED",
    "ALERT_CERTIFICATE_REQUIRED",
    "ALERT_CERTIFICATE_REVOKED",
    "ALERT_CERTIFICATE_UNKNOWN",
    "ALERT_DECRYPT_ERROR",
    "ALERT_HANDSHAKE_FAILURE",
    "ALERT_UNKNOWN_CA",
    "ALERT_UNSUPPORTED_CERTIFICATE",
)


class OutcomeUnknown(Exception):
    """No node could say whether a write was done. It was done once, or not at all."""


class ClusterRestored(Exception):
    """The cluster of a watcher was restored or rebuilt, so what the watcher saw may be void."""


class Compacted(ValueError):
    """The revision is compacted. List the keys again, and watch from there."""

    def __init__(self, oldest: int) -> None:
        super().__init__(oldest)
        self.oldest = oldest  # The oldest revision that the store still has.

    def __str__(self) -> str:
        return f"the revision is compacted: the oldest one is {self.oldest}"


class LeaseNotFound(ValueError):
    """There is no such lease: it may have expired."""


class LockLost(Exception):
    """A lock may have been lost before its `with` block ended."""


class _TooLarge(ValueError):
    """A request or its answer is too large."""


class _NotText(ValueError):
    """A key or a value is not UTF-8, and was asked for as text."""


class _NotSent(OSError):
    """No node got the whole request."""


class _SessionEnded(Exception):
    """The session of a write has ended. The write was done before that, or never will be."""


@dataclasses.dataclass(frozen=True)
class Record:
    """A key as one write left it."""

    key: str  # Bytes that are not UTF-8 are surrogate escapes, as in the names of files.
    raw: bytes  # The value as it is stored.
    ver: int  # The version that `KVStoreDict.entry` returns. It outlives a deletion.
    create_revision: int
    mod_revision: int
    version: int  # The number of writes since the key was created.
    lease: int  # The lease with which the key is deleted, or 0.

    @property
    def value(self) -> Any:
        """The value as the dictionary reads it, or its bytes if they are not text."""
        try:
            return KVStoreDict._value(self.raw.decode())
        except UnicodeDecodeError:
            return self.raw


@dataclasses.dataclass(frozen=True)
class Listing:
    """Records that existed together. A watch from `revision + 1` shows every later change."""

    revision: int
    records: list[Record]


@dataclasses.dataclass(frozen=True)
class Event:
    """A change of one key."""

    deleted: bool  # If so, `record` has only the key, `ver` and `mod_revision`.
    record: Record
    previous: Record | None  # The record before, if the key existed and the watch asked for it.


@dataclasses.dataclass(frozen=True)
class Change:
    """All events of one revision."""

    revision: int
    events: list[Event]


@dataclasses.dataclass(frozen=True)
class TxnResult:
    """The result of a transaction. It is true if all conditions held."""

    revision: int
    succeeded: bool
    responses: list[dict[str, Any]]  # As `POST /txn` answers, with a `Record` for each record.

    def __bool__(self) -> bool:
        return self.succeeded


@dataclasses.dataclass(frozen=True)
class Lease:
    """A lease, as one node sees it. Times are in seconds."""

    id: int
    ttl: int
    remaining: int
    keys: list[str]


class KVStoreDict:
    """The keys and values of a cluster. Every call is linearizable."""

    def __init__(
        self,
        *addresses: str,
        timeout: float = 10.0,
        token: str | None = None,
        context: ssl.SSLContext | None = None,
    ) -> None:
        """Takes the addresses of nodes, and the time in seconds that each call may take.

        A call asks one node after the other, beginning with the one that answered last. Each node
        gets a share of the time that is left. If a node doesn't answer within its share, a read
        goes on to the next node, and a write raises `OutcomeUnknown`.

        A cluster with users asks for a `token`. At addresses with `https`, `context` holds the
        trusted CAs and any client certificate: `ssl.create_default_context(cafile="ca.pem")`.
        """
        self._access = _Access(token, context)
        self.addresses = [self._address(address) for address in addresses or ["http://localhost:4000"]]
        self.timeout = timeout
        self._first = 0  # The index of the address that the next call asks first.

    @staticmethod
    def _address(text: str) -> str:
        """Returns an address without its path.

        The only path that is accepted is `/kvstore/`, with which a node prints its address. With
        any other path, requests would reach other keys.
        """
        wrong = ValueError(
            f"{text!r} is no address: it must be http://HOST:PORT or https://HOST:PORT, "
            "or that with /kvstore/ after it"
        )
        try:
            parts = urllib.parse.urlsplit(text)
            _ = parts.port  # Raises ValueError if the port is not a number, or too large.
        except ValueError as error:
            raise wrong from error
        whole = f"{parts.scheme}://{parts.netloc}"
        is_whole = text in (whole, whole + "/", whole + "/kvstore/")
        if parts.scheme not in ("http", "https") or not parts.hostname or not is_whole:
            raise wrong
        return whole

    def _until(self) -> float:
        """Returns the moment by which a call that begins now must end."""
        return time.monotonic() + self.timeout

    def _request(self, request: _Request, until: float) -> tuple[int, Any]:
        """Asks the nodes in turn until one of them answers. Returns its status and answer."""
        pause = 0.01
        why = "no node was asked"
        unknown: Exception | None = None  # Why a write may have been done.
        while True:
            count, first = len(self.addresses), self._first
            strangers = 0  # Nodes in whose place something else refused this read.
            for tried in range(count):
                left = until - time.monotonic()
                if left <= 0:
                    if unknown:
                        raise OutcomeUnknown(f"the time is up: {unknown}") from unknown
                    raise TimeoutError(f"no node did it in time; it was not done: {why}")
                index = (first + tried) % count
                # If this node doesn't answer, the next call begins with the one after it.
                self._first = (index + 1) % count
                try:
                    status, body = request.send(self.addresses[index], self._access, left / (count - tried))
                except _NotSent as error:
                    why = f"{self.addresses[index]}: {error}"
                    continue
                except (OSError, http.client.HTTPException) as error:
                    # The failure may have come after the request was done.
                    if not request.again:
                        raise OutcomeUnknown(f"{self.addresses[index]}: {error!r}") from error
                    why = f"{self.addresses[index]}: {error!r}"
                    unknown = error if request.writes else None
                    continue
                answer = _parse(body)
                if (status == 200 and request.expects(answer)) or (status == 409 and _is_entry(answer)):
                    self._first = index
                    return status, answer
                own = _own_error(answer)
                why = f"{self.addresses[index]}: status {status}: {own or body[:_SHOWN]!r}"
                if own and status in (408, 429, 503):
                    continue  # Certainly not done: it was refused, or arrived too late.
                if own and 400 <= status < 500:
                    self._first = index
                    if unknown:  # A refusal covers this attempt only.
                        raise OutcomeUnknown(f"{unknown}; another attempt was refused: {own}") from unknown
                    raise _refusal(answer)
                if own and status == 504 and request.headers and answer["code"] == "session_lost":
                    raise _SessionEnded(why)
                # Any other answer may have come after the request was done. Proxies send some in a
                # node's name, with any status.
                if not request.again:
                    raise OutcomeUnknown(why)
                unknown = OutcomeUnknown(why) if request.writes else None
                strangers += 400 <= status < 500 and status not in (408, 409, 429)
            if strangers == count and not request.writes:
                raise ValueError(f"there is no node: {why}")
            time.sleep(max(0.0, min(pause * random.random(), until - time.monotonic())))
            pause = min(2 * pause, 1.0)

    @staticmethod
    def _value(text: str) -> Any:
        if not text:
            return None
        try:
            return json.loads(text)
        except (ValueError, RecursionError):
            # The body is not JSON, or has a depth or a number that is too large for Python.
            return text

    @staticmethod
    def _text(value: Any) -> str:
        try:
            return "" if value is None else json.dumps(value)
        except RecursionError:
            raise ValueError("the value is nested too deeply") from None

    def _entry(self, key: str, until: float) -> tuple[Any, int]:
        try:
            _, entry = self._request(_Request.of_key("GET", key), until)
        except _NotText:
            entry = self._read(_path("/kvstore/", key=key), "ver", until)
            return _record(entry).value if entry["val"] else None, entry["ver"]
        return self._value(entry["val"]), entry["ver"]

    def entry(self, key: str) -> tuple[Any, int]:
        """Returns the value and the version of a key."""
        return self._entry(key, self._until())

    def _put(self, key: str, text: str, version: int, until: float) -> bool:
        status, _ = self._request(_Request.of_key("PUT", key, {"val": text, "ver": version}), until)
        return status == 200

    def put(self, key: str, value: Any, version: int) -> bool:
        """Writes a value if `version` is greater than the key's present version.

        Returns False if it is not. Raises `OutcomeUnknown` if no node can say whether the value was
        written.
        """
        return self._put(key, self._text(value), version, self._until())

    def update(self, key: str, function: Callable[[Any], Any]) -> Any:
        """Replaces a value by `function(value)`, and returns the new value.

        If another client writes the key in the meantime, `function` is called again with the value
        that it wrote, so no write is lost. After `OutcomeUnknown` the new value was written once or
        not at all. The time that `function` takes doesn't count.
        """
        until = self._until()
        pause = 0.001
        while True:
            value, version = self._entry(key, until)
            began = time.monotonic()
            new = function(value)
            until += time.monotonic() - began
            if self._put(key, self._text(new), version + 1, until):
                return new
            time.sleep(pause * random.random())
            pause = min(2 * pause, 0.1)

    def watch(self, key: str) -> Iterator[tuple[Any, int]]:
        """Yields the value and the version of a key now, and after each change.

        Of several quick changes it may yield only the last. After the first entry it waits for as
        long as no node answers. It raises `ClusterRestored` once if the cluster was restored or
        rebuilt; the same iterator then goes on with the present entry.
        """
        return _Watch(self, key)

    def session(self) -> Session:
        """Returns a view of this dictionary in which retried writes are applied only once."""
        token, context = self._access.token, self._access.context
        return Session(*self.addresses, timeout=self.timeout, token=token, context=context)

    def __getitem__(self, key: str) -> Any:
        return self.entry(key)[0]

    def __setitem__(self, key: str, value: Any) -> None:
        self.update(key, lambda _: value)

    def __delitem__(self, key: str) -> None:
        self[key] = None

    def keys(self) -> list[str]:
        """Returns the keys that have a value, in order."""
        try:
            return cast("list[str]", self._request(_Request("GET", "/kvstore/", expects=_is_listing), self._until())[1])
        except _NotText:
            request = _Request("GET", _path("/kvstore/"), expects=_is_listing)
            return [_key(key) for key in self._request(request, self._until())[1]]

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    def __len__(self) -> int:
        return len(self.keys())

    def __contains__(self, key: str) -> bool:
        return self[key] is not None

    def values(self) -> Iterator[Any]:
        """Reads the value of each key, one after the other."""
        return (self[key] for key in self.keys())

    def items(self) -> Iterator[tuple[str, Any]]:
        """Reads each key with its value, one after the other."""
        return ((key, self[key]) for key in self.keys())

    def __repr__(self) -> str:
        return repr(dict(self.items()))

    # The requests of all that follows carry keys and values in base64.

    def _read(self, path: str, field: str, until: float | None = None) -> Any:
        """Returns the answer to a `GET`. A node's answer has `field`."""
        return self._request(_Request("GET", path, _has(field)), until or self._until())[1]

    def _write_once(self, method: str, path: str, field: str, body: dict[str, Any] | None = None) -> Any:
        """Does a write in a session of its own, so that it can be sent again."""
        until = self._until()
        opening = _Request("POST", "/session", expects=_is_session, again=True, writes=False)
        name = self._request(opening, until)[1]["session"]
        request = _Request(method, path, _has(field), body, again=True)
        request.headers = {"paxos-session": name, "paxos-sequence": "1"}
        try:
            return self._request(request, until)[1]
        except _SessionEnded as error:
            raise OutcomeUnknown(str(error)) from error
        finally:
            # A session that is not ended here ends by itself.
            with contextlib.suppress(OutcomeUnknown, TimeoutError, ValueError):
                ending = _Request("DELETE", f"/session/{name}", expects=_is_session)
                self._request(ending, min(until, time.monotonic() + 1.0))

    def _range(self, keys: dict[str, str | bytes], limit: int = 0, revision: int = 0) -> Any:
        """Returns the answer to a range. Keys that are too long for a path go in a transaction."""
        path = f"{_path('/range', **keys)}&limit={limit}&revision={revision}"
        if len(path) <= _PATH_BYTES_MAX:
            return self._read(path, "records")
        body = {"success": [{"get": {**_encoded(keys), "limit": limit, "revision": revision}}]}
        request = _Request("POST", _path("/txn"), _has("responses"), body, again=True, writes=False)
        return self._request(request, self._until())[1]["responses"][0]["get"]

    def record(self, key: str | bytes) -> Record | None:
        """Returns the record of a key, or None if the key is absent. Its value may be any bytes."""
        records = self._range({"key": key})["records"]
        return _record(records[0]) if records else None

    def records(self, prefix: str | bytes = "", revision: int = 0) -> Listing:
        """Returns the records of all keys with this prefix, in order, now or at `revision`.

        They are read page by page, at one revision, and each page has the whole `timeout`. Raises
        `Compacted` if that revision is compacted.
        """
        for _ in range(0 if revision else 2):
            with contextlib.suppress(Compacted):
                return self._pages(_bytes(prefix), 0)
        return self._pages(_bytes(prefix), revision)

    def _pages(self, prefix: bytes, revision: int) -> Listing:
        keys: dict[str, str | bytes] = {"prefix": prefix}
        limit = 1000
        records: list[Record] = []
        while True:
            try:
                answer = self._range(keys, limit, revision)
            except _TooLarge:
                if limit == 1:
                    raise
                limit = math.ceil(limit / 16)
                continue
            # The answer has the present revision, also for a read of an earlier one.
            revision = revision if revision > 0 else answer["revision"]
            page = [_record(fields) for fields in answer["records"]]
            records += page
            if not answer["more"] or not page:
                return Listing(revision, records)
            last = _bytes(page[-1].key)
            keys = {"key": last + b"\0" if len(last) < _KEY_BYTES_MAX else _end_of(last), "end": _end_of(prefix)}
            limit = math.ceil(_PAGE_BYTES * len(page) / sum(len(one.key) + len(one.raw) + 100 for one in page))

    def write(self, key: str | bytes, value: Any, *, ttl: float | None = None, lease: int = 0) -> int:
        """Writes a value, once, whatever the key has. `bytes` are stored as they are.

        With `ttl` the key is deleted after so many seconds, and with `lease` when that lease ends.
        Returns the ID of the key's lease, or 0. None and `b""` delete the key.
        """
        path = _path("/kvstore/", key=key)
        path += ("" if ttl is None else f"&ttl={math.ceil(ttl)}") + (f"&lease={lease}" if lease else "")
        return cast("int", self._write_once("PUT", path, "ver", _encoded({"val": value})).get("lease", 0))

    def txn(
        self,
        compare: Sequence[dict[str, Any]] = (),
        success: Sequence[dict[str, Any]] = (),
        failure: Sequence[dict[str, Any]] = (),
    ) -> TxnResult:
        """Does `success` if all of `compare` hold, and otherwise `failure`: as a whole, and once.

        The lists are those of `POST /txn`. Each "val" is a value as `write` takes it:

            store.txn([{"key": "a", "op": "=", "version": 0}], [{"put": {"key": "a", "val": 1}}])
        """
        body, path = _encoded({"compare": compare, "success": success, "failure": failure}), _path("/txn")
        if _is_read_only(body):
            request = _Request("POST", path, _has("succeeded"), body, again=True, writes=False)
            answer = self._request(request, self._until())[1]
        else:
            answer = self._write_once("POST", path, "succeeded", body)
        return TxnResult(answer["revision"], answer["succeeded"], _decoded(answer["responses"]))

    def watch_prefix(self, prefix: str | bytes, revision: int = 0, *, previous: bool = False) -> Changes:
        """Yields every change of the keys with this prefix, from `revision` on.

        With 0 it yields the changes after this call. With `previous`, each event also has the
        record that it replaces. Raises `TimeoutError` if no node answers now.
        """
        return Changes(self, _path("/watch", prefix=prefix) + ("&previous=true" if previous else ""), revision)

    def compact(self, revision: int) -> None:
        """Makes the revisions below this one unreadable. The store also does that by itself."""
        self._write_once("POST", "/compact", "revision", {"revision": revision})

    def grant(self, ttl: float) -> int:
        """Grants a lease, and returns its ID. The TTL is rounded up to whole seconds, at least 2."""
        return cast("int", self._write_once("POST", "/leases", "lease", {"ttl": math.ceil(ttl)})["lease"])

    def renew(self, lease: int) -> int:
        """Begins the TTL of a lease again, and returns the TTL. Raises `LeaseNotFound`.

        To renew twice does no harm, so this is sent like a read, and may have been done after a
        `TimeoutError`.
        """
        return self._renew(lease, self._until())

    def _renew(self, lease: int, until: float) -> int:
        request = _Request("PUT", f"/leases/{lease}", _has("ttl"), again=True, writes=False)
        return cast("int", self._request(request, until)[1]["ttl"])

    def keep_alive(self, lease: int) -> KeptLease:
        """Renews a lease now, and then in the background until the result is closed."""
        return KeptLease(self, lease)

    def revoke(self, lease: int) -> None:
        """Ends a lease, and deletes its keys. Raises `LeaseNotFound`."""
        self._write_once("DELETE", f"/leases/{lease}", "lease")

    def lease(self, lease: int) -> Lease | None:
        """Returns a lease with its keys, or None if it has ended."""
        try:
            answer = self._read(_path(f"/leases/{lease}") + "&keys=true", "ttl")
        except LeaseNotFound:
            return None
        return Lease(lease, answer["ttl"], answer["remaining"], [_key(key) for key in answer["keys"]])

    def leases(self) -> list[int]:
        """Returns the IDs of all leases."""
        return cast("list[int]", self._read("/leases", "leases")["leases"])

    def lock(self, name: str, ttl: float = 10, wait: float | None = None) -> Lock:
        """Waits for a lock. Contenders get it in the order of their arrival.

        If the holder dies, the lock is free after `ttl` seconds. Raises `TimeoutError` if no node
        answers at the start, or if the lock is not free within `wait` seconds.
        """
        if not name:
            raise ValueError("the name of a lock cannot be empty")
        until = math.inf if wait is None else time.monotonic() + wait
        lock = Lock(self, name, ttl)
        try:
            while True:
                try:
                    if lock._wait(until):
                        return lock
                    if lock._is_gone:
                        lock._abandon()
                        lock = Lock(self, name, ttl)
                except TimeoutError:
                    time.sleep(_RETRY)
                if time.monotonic() >= until:
                    raise TimeoutError(f"the lock {name} was not free in time")
        except BaseException:
            lock._abandon()
            raise


class Session(KVStoreDict):
    """A dictionary whose writes are each done once, however often they are sent.

    So a write that gets no answer is sent again, to any node, until its time is up. Only then is
    its outcome unknown, and `retry` asks for it once more:

        with store.session() as session:
            session.update("counter", lambda number: (number or 0) + 1)

    The nodes keep the last answer of each session. Leaving the `with` block ends the session. One
    that isn't used for an hour ends by itself. The next write then opens another session, and is
    sent again there under the same version. If that causes a version conflict that the first
    attempt could explain, the outcome is unknown.
    """

    def __init__(
        self,
        *addresses: str,
        timeout: float = 10.0,
        token: str | None = None,
        context: ssl.SSLContext | None = None,
    ) -> None:
        """Takes the same as `KVStoreDict`. The session begins with the first write."""
        super().__init__(*addresses, timeout=timeout, token=token, context=context)
        self._name: str | None = None
        self._sequence = 0
        self._last: _Request | None = None  # The last write, if its outcome is unknown.
        self._writes = threading.Lock()  # The writes of a session go one after the other.

    def __enter__(self) -> Session:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the session. If no node answers, it ends by itself."""
        name, self._name = self._name, None
        if name is not None:
            request = _Request("DELETE", f"/session/{name}", expects=_is_session)
            with contextlib.suppress(OutcomeUnknown, TimeoutError, ValueError):
                self._request(request, time.monotonic() + min(self.timeout, 1.0))

    def retry(self) -> bool:
        """Sends the last write once more, after it raised `OutcomeUnknown`.

        Returns what `put` would have returned, whether the write is done now or was done then.
        """
        with self._writes:
            if self._last is None:
                raise ValueError("there is no write with an unknown outcome")
            return self._do(self._last, self._until())

    def _put(self, key: str, text: str, version: int, until: float) -> bool:
        request = _Request.of_key("PUT", key, {"val": text, "ver": version}, again=True)
        if not self._writes.acquire(timeout=max(0.0, until - time.monotonic())):
            raise TimeoutError("other writes of this session took all of the time; it was not done")
        try:
            return self._do(request, until)
        finally:
            self._writes.release()

    def _next_operation(self, until: float) -> dict[str, str]:
        """Returns the headers that name the next write. Opens a session if there is none."""
        if self._name is None:
            # If this is sent twice, it opens two sessions. The unused one ends by itself.
            opening = _Request("POST", "/session", expects=_is_session, again=True, writes=False)
            self._name = cast("str", self._request(opening, until)[1]["session"])
            self._sequence = 0
        self._sequence += 1
        return {"paxos-session": self._name, "paxos-sequence": str(self._sequence)}

    def _do(self, request: _Request, until: float) -> bool:
        """Does a write. Returns whether its version was greater than the present one."""
        is_retry = self._last is request
        self._last = request
        try:
            while True:
                if not request.headers:
                    request.headers = self._next_operation(until)
                try:
                    status, entry = self._request(request, until)
                    break
                except _SessionEnded as error:
                    # The write can't be done twice, since it has a version.
                    request.lost = str(error)
                    request.headers = {}
                    self._name = None
            if status != 200 and request.lost and request.may_have_written(entry):
                raise OutcomeUnknown(f"the version is taken, perhaps by this write: {request.lost}")
        except OutcomeUnknown:
            # The session itself may be the cause. The next write opens another.
            self._name = None
            raise
        except (TimeoutError, ValueError) as error:
            if request.lost or is_retry:
                earlier = request.lost or "an earlier attempt may have been done"
                raise OutcomeUnknown(f"{earlier}; the next attempt failed: {error}") from error
            self._last = None
            raise
        self._last = None
        return status == 200


class _Watch:
    """Follows one key. Unlike a generator, it can go on after it has raised an exception."""

    def __init__(self, store: KVStoreDict, key: str) -> None:
        self._store = store
        self._key = key
        self._seen: dict[str, Any] | None = None  # The entry that was yielded last.
        self._cluster: str | None = None  # The ID of the cluster, once a node has told it.

    def __iter__(self) -> _Watch:
        return self

    def __next__(self) -> tuple[Any, int]:
        store, seen = self._store, self._seen
        while True:
            request = _Request.of_key("GET", self._key)
            if seen is None:
                _, entry = store._request(request, store._until())
                self._cluster = request.cluster
                break
            request.add_parameter(f"wait_ver_gt={seen['ver']}")
            try:
                _, entry = store._request(request, time.monotonic() + min(store.timeout, _POLL * len(store.addresses)))
            except TimeoutError:
                continue
            if sign := self._contradiction(seen, entry, request.cluster):
                self._seen = None
                raise ClusterRestored(f"the cluster was restored or rebuilt: {sign}")
            self._cluster = request.cluster or self._cluster  # A node of a release tells no ID.
            if entry != seen:
                break
            time.sleep(0.02)  # A proxy may answer at once.
        self._seen = entry
        return store._value(entry["val"]), entry["ver"]

    def _contradiction(self, seen: dict[str, Any], entry: dict[str, Any], cluster: str | None) -> str | None:
        """Returns why `entry` cannot follow `seen` in one cluster. Both reads were linearizable."""
        before, now = seen["ver"], entry["ver"]
        if self._cluster and cluster and cluster != self._cluster:
            return f"its ID was {self._cluster}, and is {cluster}"
        if now < before:
            return f"the version of the key fell from {before} to {now}"
        if now == before and entry["val"] != seen["val"] and (now, entry["val"]) != (_VERSION_MAX, ""):
            return f"version {now} of the key has another value"
        return None


class Changes:
    """Every change of some keys, in order and once each.

    If its node fails or is silent for 6 s, the watch goes on at another one. It waits for as long
    as no node answers. It raises `Compacted` if the next change is compacted, and `ClusterRestored`
    if another cluster has taken the place of the first: list the keys again, and watch from there.
    """

    def __init__(self, store: KVStoreDict, path: str, revision: int) -> None:
        self._store = store
        self._path = path
        self._next = max(revision, 0)  # All changes below it were received. Moves by whole lines.
        self._received: collections.deque[Change] = collections.deque()
        self._stream: _Response | None = None
        self._cluster: str | None = None  # The ID of the cluster, once a node has told it.
        self._pause = 0.02  # Before the next connection. It grows until a stream has worked.
        self._is_closed = False
        self._connect()

    @property
    def next_revision(self) -> int:
        """The revision from which another watch would go on where this one is."""
        return self._received[0].revision if self._received else self._next

    def __iter__(self) -> Changes:
        return self

    def __next__(self) -> Change:
        while not self._is_closed:
            with contextlib.suppress(TimeoutError):
                if change := self.poll():
                    return change
        raise StopIteration

    def __enter__(self) -> Changes:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the watch, and closes its connection."""
        self._is_closed = True
        self._disconnect()

    def poll(self) -> Change | None:
        """Waits some seconds at most for the next change.

        Raises `TimeoutError` if no node answers. The next call tries again.
        """
        if self._is_closed:
            raise ValueError("the watch is closed")
        if self._received:
            pass
        elif self._stream is None:
            time.sleep(self._pause)
            self._pause = min(2 * self._pause, 1.0)
            self._connect()
        elif self._receive(line := _parse(self._stream.line())):
            self._pause = 0.02
        else:
            # If an error ends the stream for good, the next node says so, too.
            self._disconnect()
            if _is_compacted(line):
                raise _refusal(line)
            self._store._first = (self._store._first + 1) % len(self._store.addresses)
        return self._received.popleft() if self._received else None

    def _disconnect(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    def _connect(self) -> None:
        request = _Stream("GET", f"{self._path}&revision={self._next}", _begins_watch)
        _, first = self._store._request(request, self._store._until())
        self._stream = request.stream
        if _is_compacted(first):
            self._disconnect()
            raise _refusal(first)
        if self._cluster and request.cluster and self._cluster != request.cluster:
            self._disconnect()
            sign = f"its ID was {self._cluster}, and is {request.cluster}"
            raise ClusterRestored(f"the cluster was restored or rebuilt: {sign}")
        self._cluster = request.cluster or self._cluster
        self._receive(first)

    def _receive(self, line: Any) -> bool:
        """Takes the events of a line, and moves the cursor. Returns False if it is no such line."""
        if not _has("next")(line):
            return False
        for fields in line.get("events", ()):
            previous = _record(fields["previous"]) if fields.get("previous") else None
            event = Event(fields["type"] == "delete", _record(fields), previous)
            if not self._received or self._received[-1].revision != event.record.mod_revision:
                self._received.append(Change(event.record.mod_revision, []))
            self._received[-1].events.append(event)
        self._next = max(self._next, line["next"])
        return True


class KeptLease:
    """A lease that a thread renews four times in each TTL. Once this is closed, the lease expires.

    The store ends a lease no earlier than its TTL after a renewal was *sent*. So validity is
    counted from then, not from the answer, which may have been under way for any time.
    """

    def __init__(self, store: KVStoreDict, lease: int) -> None:
        self.id = lease
        self.has_ended = False  # Whether it has ended, or the user may not renew it any more.
        self._renewed = time.monotonic()  # When the last successful renewal was sent.
        self.ttl = store.renew(lease)
        self._closed = threading.Event()
        threading.Thread(target=self._renew, args=(store,), daemon=True).start()

    @property
    def remaining(self) -> float:
        """For how many seconds the lease cannot expire. At 0 it may have."""
        return 0.0 if self.has_ended else max(0.0, self._renewed + self.ttl * (1 - _DRIFT) - time.monotonic())

    def __enter__(self) -> KeptLease:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops renewing the lease."""
        self._closed.set()

    def _renew(self, store: KVStoreDict) -> None:
        while not self._closed.wait(max(_RETRY, self._renewed + self.ttl / 4 - time.monotonic())):
            sent = time.monotonic()
            try:
                store._renew(self.id, sent + min(store.timeout, self.ttl / 2))
                self._renewed = sent
            except TimeoutError:
                pass
            except ValueError:
                self.has_ended = True
                return


class _Deletion(threading.Thread):
    """Watches for the deletion of the key that was created at revision `created`."""

    def __init__(self, store: KVStoreDict, key: str, created: int) -> None:
        super().__init__(daemon=True)
        self.happened = threading.Event()
        self.is_wanted = True  # The thread ends within seconds once this is False.
        self._store, self._key, self._created = store, key, created
        self.start()

    def run(self) -> None:
        while self.is_wanted and not self._is_deleted():
            time.sleep(_RETRY)
        self.happened.set()

    def _is_deleted(self) -> bool:
        try:
            found = self._store._read(_path("/range", key=self._key), "records")
        except TimeoutError:
            return False
        except ValueError:
            return True  # A user who may not see the key any more cannot rely on it.
        if all(record["create_revision"] != self._created for record in found["records"]):
            return True
        path = _path("/watch", key=self._key)
        failures = contextlib.suppress(TimeoutError, ValueError, ClusterRestored)
        with failures, Changes(self._store, path, found["revision"] + 1) as changes:
            while self.is_wanted:
                if (change := changes.poll()) and any(event.deleted for event in change.events):
                    return True
        return False


class Lock:
    """A lock with a fencing token, by etcd's recipe. `KVStoreDict.lock` returns one that is held.

    Each contender puts a key with a lease below `NAME/`. The key with the lowest `create_revision`
    holds the lock, and that revision is its `token`. Every later holder has a greater one.

    A holder can be paused until its lease has expired, and go on without knowing. So every write
    that relies on the lock must check `guard` or `token`. Leaving a `with` block releases the lock,
    and raises `LockLost` if it may have been lost before.
    """

    def __init__(self, store: KVStoreDict, name: str, ttl: float) -> None:
        """Puts a new key at the end of the queue."""
        self._store, self._name = store, name
        self._deletion: _Deletion | None = None  # Of the own key, once it holds the lock.
        self._is_gone = False  # Whether the key is known to be deleted.
        try:
            self.lease = store.grant(ttl)
            self._kept = store.keep_alive(self.lease)
            self.key = f"{name}/{self.lease:x}"
            put = {"put": {"key": self.key, "val": b"", "lease": self.lease}}
            try:
                done = store.txn(success=[put, {"get": {"key": self.key}}])
            except BaseException:
                self._abandon()
                raise
        except (OutcomeUnknown, LeaseNotFound) as error:
            # Whatever was done ends with the lease, which nobody renews.
            raise TimeoutError(f"the lock {name} could not be requested: {error}") from error
        self.token: int = done.responses[1]["get"]["records"][0].create_revision

    @property
    def guard(self) -> dict[str, Any]:
        """The condition of a transaction that holds exactly while this lock is held."""
        return {"key": self.key, "op": "=", "create_revision": self.token}

    @property
    def remaining(self) -> float:
        """For how many seconds the lock cannot expire. At 0 it may be lost.

        It is also 0 soon after somebody has deleted the key or revoked the lease.
        """
        return 0.0 if self._is_gone or (self._deletion and self._deletion.happened.is_set()) else self._kept.remaining

    def __enter__(self) -> Lock:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        if self._is_gone:  # It was released within the block.
            return
        was_held = self.remaining > 0
        with contextlib.suppress(OutcomeUnknown, TimeoutError, ValueError):
            was_held = self.release()
        if not was_held and kind is None:
            raise LockLost(f"the lock {self._name} may have been lost")

    def release(self) -> bool:
        """Releases the lock, and returns whether it was held until now.

        After an exception the lock is free once its lease has expired.
        """
        self._stop()
        was_held = self._store.txn([self.guard]).succeeded
        if was_held:
            with contextlib.suppress(LeaseNotFound):
                self._store.revoke(self.lease)
        else:
            self._abandon()
        return was_held

    def _stop(self) -> None:
        self._is_gone = True
        self._kept.close()
        if self._deletion:
            self._deletion.is_wanted = False

    def _abandon(self) -> None:
        """Leaves the queue. If no node answers, the lease expires."""
        self._stop()
        with contextlib.suppress(OutcomeUnknown, TimeoutError, ValueError):
            self._store.revoke(self.lease)

    def _wait(self, until: float) -> bool:
        """Returns True if the key holds the lock. Otherwise waits until that may have changed."""
        last = {"sort": "create", "order": "descend", "limit": 1, "keys_only": True}
        before = {"prefix": f"{self._name}/", "max_create_revision": self.token - 1, **last}
        found = self._store.txn([self.guard], [{"get": before}])
        if not found or self._kept.has_ended or self._is_gone:
            self._is_gone = True
        elif records := found.responses[0]["get"]["records"]:
            # Only the key before this one is watched, so a release wakes one contender.
            deletion = _Deletion(self._store, records[0].key, records[0].create_revision)
            try:
                while time.monotonic() < until and not self._kept.has_ended and not deletion.happened.wait(_RETRY):
                    pass
            finally:
                deletion.is_wanted = False
        elif self._kept.remaining > self._kept.ttl / 2:
            self._deletion = _Deletion(self._store, self.key, self.token)
            return True
        else:
            time.sleep(_RETRY)  # After a pause, the answer may be older than the lease.
        return False


class _Access:
    """The client's credentials, and the certificate authorities that it trusts."""

    def __init__(self, token: str | None, context: ssl.SSLContext | None) -> None:
        if token is not None:
            # A file that has the token ends with a line feed, and may begin with a byte order mark.
            token = token.lstrip("\ufeff").strip()
            if not token.isascii() or not token.isprintable():
                raise ValueError("the token must be one line of ASCII text")
        self.token = token
        self.context = context
        self.headers = {} if token is None else {"authorization": f"Bearer {token}"}
        self.responding: set[str] = set()  # The addresses whose latest request got a response.
        self._direct: dict[bool, urllib.request.OpenerDirector] = {}  # By whether it speaks TLS.

    def opener(self, address: str) -> urllib.request.OpenerDirector:
        """Returns what opens the address of a node."""
        has_tls = address.startswith("https:")
        if self.context is None and has_tls:
            self.context = ssl.create_default_context()
        if not _is_direct(address):
            return _opener(self.context, urllib.request.ProxyHandler())
        if has_tls not in self._direct:
            self._direct[has_tls] = _opener(self.context)
        return self._direct[has_tls]


class _Request:
    """A request that any node can answer."""

    def __init__(
        self,
        method: str,
        path: str,
        expects: Callable[[Any], bool],
        body: dict[str, Any] | None = None,
        again: bool | None = None,
        writes: bool | None = None,
    ) -> None:
        self.method = method
        self.path = path
        self.expects = expects  # Whether an answer is one that a node sends with status 200.
        self.body = None if body is None else json.dumps(body).encode()
        self.headers: dict[str, str] = {}  # The operation of a session that a write is.
        self.lost = ""  # If an earlier session ended with this write in it: what the node said.
        self.writes = method != "GET" if writes is None else writes
        self.again = method == "GET" if again is None else again  # Whether it may be sent twice.
        self.cluster: str | None = None  # The ID of the cluster, if the last answer told it.

    @classmethod
    def of_key(cls, method: str, key: str, body: dict[str, Any] | None = None, again: bool | None = None) -> _Request:
        """A request for one key.

        A key with dot segments or empty ones is sent as a parameter, because proxies change such
        paths: `a/../b` would become `b`.
        """
        if not key:
            raise ValueError("a key cannot be empty")
        quoted = urllib.parse.quote(key, safe="")
        request = cls(method, f"/kvstore/{quoted}", _is_entry, body, again)
        if {"", ".", ".."} & set(key.split("/")):
            request.path = f"/kvstore/?key={quoted}"
        return request

    def add_parameter(self, parameter: str) -> None:
        """Adds `NAME=VALUE` to the path."""
        self.path = _with(self.path, parameter)

    def may_have_written(self, entry: dict[str, Any]) -> bool:
        """Returns whether this write may have been applied, given the key's current entry.

        Each version of a key is written once.
        """
        asked = json.loads(self.body or b"{}")
        return bool(entry["ver"] > asked["ver"] or entry.get("val") == asked["val"])

    def send(self, address: str, access: _Access, share: float) -> tuple[int, bytes]:
        """Sends the request to one node. Returns the status and the body of the answer."""
        until = time.monotonic() + share
        if self.writes and address.startswith("https:") and address not in access.responding:
            # A server that refuses the client's certificate may reset the connection, or the time
            # may be up before its alert arrives. A read finds that out, and leaves nothing open.
            try:
                _Request("GET", "/healthz", bool).send(address, access, share)
            except (OSError, http.client.HTTPException) as error:
                raise _NotSent(str(error)) from error
        return self._exchange(address, access, self.path, until)

    def _exchange(self, address: str, access: _Access, path: str, until: float) -> tuple[int, bytes]:
        share = max(0.001, until - time.monotonic())
        # A node answers by `timeout_ms` or a little later. The grace is for that.
        grace = min(0.5, share / 4)
        timeout_ms = min(max(1, int((share - grace) * 1000)), 600_000)
        url = address + _with(path, f"timeout_ms={timeout_ms}")
        headers = {**access.headers, **self.headers}
        request = urllib.request.Request(url, data=self.body, headers=headers, method=self.method)
        access.responding.discard(address)
        try:
            response = access.opener(address).open(request, timeout=share)
        except urllib.error.URLError as error:
            # urllib wraps the errors of connecting and sending, and none of receiving.
            raise _NotSent(str(error.reason)) from error
        except http.client.InvalidURL as error:
            raise _NotSent(str(error)) from error
        except ssl.SSLError as error:
            # In TLS 1.3 a client sends its request before it learns that its certificate is
            # refused. The server has not read that request.
            if (getattr(error, "reason", None) or "").endswith(_REFUSALS):
                raise _NotSent(f"no TLS connection: {error}") from error
            raise
        if response.status == 407 and request.has_proxy():
            response.close()
            raise _NotSent("the proxy asks for a password (status 407)")
        access.responding.add(address)
        self.cluster = response.headers.get("paxos-cluster-id")
        return response.status, self._body(response)

    def _body(self, response: _Response) -> bytes:
        with response:
            body = bytearray()
            while part := response.read(1 << 16):
                body += part
                if len(body) > _ANSWER_MAX:
                    raise OSError(f"the answer is longer than {_ANSWER_MAX} bytes")
            return bytes(body)


class _Stream(_Request):
    """A request whose answer is a stream of lines. The first line stands for the body."""

    stream: _Response | None = None  # What follows that line.

    def _body(self, response: _Response) -> bytes:
        if response.status != 200:
            return super()._body(response)
        first = response.line()
        if self.expects(_parse(first)):
            response.sock.until = None
            response.sock.settimeout(_SILENCE)
            self.stream = response
        else:
            response.close()
        return first


def _bytes(key: str | bytes) -> bytes:
    return key.encode(errors="surrogateescape") if isinstance(key, str) else key


def _end_of(prefix: bytes) -> bytes:
    """Returns the first key above all with this prefix, or one zero byte if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


def _key(encoded: str) -> str:
    return base64.b64decode(encoded).decode(errors="surrogateescape")


def _path(route: str, **keys: str | bytes) -> str:
    return f"{route}?{urllib.parse.urlencode({'encoding': 'base64', **_encoded(keys)})}"


def _encoded(part: Any, name: str = "") -> Any:
    """Returns a part of a request with its keys and values in base64. `name` is its field."""
    if name == "val":
        part = part if isinstance(part, (bytes, bytearray)) else KVStoreDict._text(part)
    if name in ("key", "prefix", "end", "val"):
        return base64.b64encode(_bytes(part)).decode()
    if isinstance(part, dict):
        return {field: _encoded(inner, field) for field, inner in part.items()}
    return [_encoded(inner) for inner in part] if isinstance(part, (list, tuple)) else part


def _decoded(part: Any) -> Any:
    """Returns a part of an answer with a `Record` in the place of each record."""
    if isinstance(part, dict):
        return _record(part) if "key" in part else {field: _decoded(inner) for field, inner in part.items()}
    return [_decoded(inner) for inner in part] if isinstance(part, list) else part


def _record(fields: dict[str, Any]) -> Record:
    numbers = (fields.get(name, 0) for name in ("ver", "create_revision", "mod_revision", "version", "lease"))
    return Record(_key(fields["key"]), base64.b64decode(fields.get("val", "")), *numbers)


def _is_read_only(txn: dict[str, Any]) -> bool:
    operations = (*txn.get("success", ()), *txn.get("failure", ()))
    return all("get" in one or ("txn" in one and _is_read_only(one["txn"])) for one in operations)


def _refusal(answer: dict[str, Any]) -> ValueError:
    """Returns the exception for an error by which a node says that a request is wrong."""
    if _is_compacted(answer):
        return Compacted(answer.get("oldest", 0))
    kinds = {"lease_not_found": LeaseNotFound, "too_large": _TooLarge, "not_text": _NotText}
    return kinds.get(answer.get("code", ""), ValueError)(answer["error"])


def _has(field: str) -> Callable[[Any], bool]:
    return lambda answer: isinstance(answer, dict) and field in answer


def _is_compacted(answer: Any) -> bool:
    return _own_error(answer) is not None and answer.get("code") == "compacted"


def _begins_watch(answer: Any) -> bool:
    return _has("next")(answer) or _is_compacted(answer)


def _with(path: str, parameter: str) -> str:
    return f"{path}{'&' if '?' in path else '?'}{parameter}"


def _parse(body: bytes) -> Any:
    """Returns the content of a body, or None if Python cannot read it as JSON."""
    try:
        return json.loads(body)
    except (ValueError, RecursionError):
        return None


def _own_error(answer: Any) -> str | None:
    """Returns the text of an error that a node itself sends: `{"error": TEXT, "code": WORD}`.

    Whatever a proxy sends in a node's name says nothing about the request.
    """
    is_own = isinstance(answer, dict) and all(isinstance(answer.get(field), str) for field in ("error", "code"))
    return cast("str", answer["error"]) if is_own else None


def _is_entry(answer: Any) -> bool:
    # The answer to a write has a value that is not text in another field.
    types = {"key": str, "val_base64" if _has("val_base64")(answer) else "val": str, "ver": int}
    return isinstance(answer, dict) and all(type(answer.get(name)) is kind for name, kind in types.items())


def _is_listing(answer: Any) -> bool:
    return isinstance(answer, list) and all(isinstance(key, str) for key in answer)


def _is_session(answer: Any) -> bool:
    return isinstance(answer, dict) and isinstance(answer.get("session"), str)


def _is_direct(address: str) -> bool:
    """Whether a node is reached without the proxy that the environment names.

    No proxy can reach this machine's loopback addresses. `no_proxy` may also name networks, such as
    10.0.0.0/8. urllib itself looks for names and addresses there. It takes the proxy from
    `http_proxy` or `https_proxy`, also in capitals, but ignores `HTTP_PROXY` if `REQUEST_METHOD` is
    set.
    """
    host = (urllib.parse.urlsplit(address).hostname or "").rstrip(".")
    try:
        found = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    found = getattr(found, "ipv4_mapped", None) or found
    if found.is_loopback or found.is_unspecified:
        return True
    for entry in (os.environ.get("no_proxy") or os.environ.get("NO_PROXY") or "").split(","):
        with contextlib.suppress(ValueError):
            if "/" in entry and found in ipaddress.ip_network(entry.strip(), strict=False):
                return True
    return False


class _Bounded:
    """A socket with one deadline for all sending and receiving.

    The timeout of a plain socket restarts with every byte that arrives. Without a deadline, this
    is a plain socket.
    """

    until: float | None = None
    settimeout: Callable[[float | None], None]

    def begin(self) -> None:
        if self.until is None:
            return
        left = self.until - time.monotonic()
        if left <= 0:
            raise TimeoutError("timed out")
        self.settimeout(left)

    def recv_into(self, *arguments: Any, **named: Any) -> int:
        self.begin()
        return cast("int", super().recv_into(*arguments, **named))  # type: ignore[misc]

    def sendall(self, *arguments: Any, **named: Any) -> None:
        self.begin()
        super().sendall(*arguments, **named)  # type: ignore[misc]


class _Socket(_Bounded, socket.socket):
    pass


class _TlsSocket(_Bounded, ssl.SSLSocket):
    pass


class _Response(http.client.HTTPResponse):
    """A response that knows its socket, so that a stream can outlast the deadline."""

    def __init__(self, sock: Any, *arguments: Any, **named: Any) -> None:
        super().__init__(sock, *arguments, **named)
        self.sock: _Bounded = sock

    def line(self) -> bytes:
        """Returns the next line, or nothing if it does not arrive completely."""
        try:
            line = self.readline(_ANSWER_MAX)
        except (OSError, ValueError, http.client.HTTPException):
            return b""
        return line if line.endswith(b"\n") else b""


class _LookUp(threading.Thread):
    """Looks up a name. Nothing can interrupt that, so a thread does it, one for each name."""

    running: ClassVar[dict[tuple[str, int], _LookUp]] = {}
    lock = threading.Lock()

    def __init__(self, host: str, port: int) -> None:
        super().__init__(daemon=True)
        self.host = host
        self.port = port
        self.found: list[Any] = []
        self.error: Exception = OSError("there was no time to look up the name")

    def run(self) -> None:
        try:
            self.found = socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            self.error = error

    @classmethod
    def of(cls, host: str, port: int, timeout: float) -> list[Any]:
        """Returns the addresses of a host, or raises `_NotSent`."""
        try:
            return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        except (OSError, UnicodeError):
            pass  # It is a name.
        with cls.lock:
            look_up = cls.running.get((host, port))
            if look_up is None or not look_up.is_alive():
                look_up = cls.running[host, port] = cls(host, port)
                try:
                    look_up.start()
                except RuntimeError:  # The interpreter ends, and starts no more threads.
                    look_up.run()
        if look_up.is_alive():
            look_up.join(timeout)
        if not look_up.found:
            raise _NotSent(f"{host} has no address: {look_up.error}")
        return look_up.found


class _Connection(http.client.HTTPConnection):
    """A connection whose `timeout` bounds the look-up, the connecting and the whole exchange."""

    response_class = _Response

    def connect(self) -> None:
        until = time.monotonic() + (self.timeout or 0.0)
        found = _LookUp.of(self.host, self.port, until - time.monotonic())
        why: Exception = OSError("there was no time to connect")
        for tried, (family, kind, protocol, _, address) in enumerate(found):
            left = until - time.monotonic()
            if left <= 0:
                break
            sock = _Socket(family, kind, protocol)
            try:
                # A host may have several addresses, of which one is silent.
                sock.settimeout(left / (len(found) - tried))
                sock.connect(address)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            except OSError as error:
                sock.close()
                why = error
                continue
            sock.until = until
            self.sock = sock
            return
        raise _NotSent(f"no connection: {why}") from why


class _TlsConnection(_Connection):
    """The same, encrypted. Whoever answers is checked before anything is sent."""

    default_port = 443

    def __init__(self, host: str, context: ssl.SSLContext, **more: Any) -> None:
        super().__init__(host, **more)
        self._context = context

    def connect(self) -> None:
        until = time.monotonic() + (self.timeout or 0.0)
        super().connect()
        name = self._tunnel_host or self.host  # type: ignore[attr-defined]
        if self._tunnel_host:  # type: ignore[attr-defined]
            try:
                self._tunnel()  # type: ignore[attr-defined]
            except (OSError, http.client.HTTPException) as error:
                self.close()
                raise _NotSent(f"the proxy made no tunnel: {error}") from error
        # The context belongs to the caller, who may use it for other connections.
        usual = self._context.sslsocket_class
        self._context.sslsocket_class = _TlsSocket
        try:
            self.sock.settimeout(max(0.001, until - time.monotonic()))
            encrypted = cast("_TlsSocket", self._context.wrap_socket(self.sock, server_hostname=name))
        except OSError as error:
            self.sock.close()
            raise _NotSent(f"no TLS connection: {error}") from error
        finally:
            self._context.sslsocket_class = usual
        encrypted.until = until
        self.sock = encrypted


class _Handler(urllib.request.HTTPHandler):
    def http_open(self, request: urllib.request.Request) -> http.client.HTTPResponse:
        return self.do_open(_Connection, request)


class _TlsHandler(urllib.request.HTTPSHandler):
    def __init__(self, context: ssl.SSLContext) -> None:
        super().__init__(context=context)
        self._believes = context

    def https_open(self, request: urllib.request.Request) -> http.client.HTTPResponse:
        def connection(host: str, /, **more: Any) -> _TlsConnection:
            return _TlsConnection(host, self._believes, **more)

        return self.do_open(connection, request)


def _opener(context: ssl.SSLContext | None, *more: urllib.request.BaseHandler) -> urllib.request.OpenerDirector:
    """Returns what opens URLs. It returns answers with any status, and follows no redirect."""
    opener = urllib.request.OpenerDirector()
    encrypted = [] if context is None else [_TlsHandler(context)]
    for handler in (*more, _Handler(), *encrypted, urllib.request.UnknownHandler()):
        opener.add_handler(handler)
    return opener
