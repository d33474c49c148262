"""A replicated key-value store as a dictionary, over its HTTP interface.

A value is anything that JSON can hold. Text that another client wrote and that Python cannot read
as JSON is returned as a string. An absent key has the value None, and writing None deletes a key,
as in the client of the Go original.

Every call ends within its `timeout`, and raises one of these:

- `OutcomeUnknown`: the write was done once, or not at all;
- `TimeoutError`: no node did it in time, and none will;
- `ValueError`: the request itself is wrong, so it is of no use to repeat it.

Needs Python 3.9 or later, and no other package.
"""

from __future__ import annotations

import contextlib
import http.client
import ipaddress
import json
import os
import random
import socket
import ssl
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any, ClassVar, cast

_ANSWER_MAX = 1 << 30  # The longest answer that is read, in bytes.
_SHOWN = 200  # Bytes of a foreign answer that a message shows.
_POLL = 2.5  # How long one node has for a read that waits for a change, in seconds.
_VERSION_MAX = (1 << 53) - 1  # A key with this version keeps it when it is deleted.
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


class _NotSent(OSError):
    """No node got the whole request."""


class _SessionEnded(Exception):
    """The session of a write has ended. The write was done before that, or never will be."""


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
                    raise ValueError(own)
                if own and status == 504 and request.headers and _says_session_ended(answer):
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
        _, entry = self._request(_Request.of_key("GET", key), until)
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
        return cast("list[str]", self._request(_Request("GET", "/kvstore/", expects=_is_listing), self._until())[1])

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


class _Access:
    """The client's credentials, and the certificate authorities that it trusts."""

    def __init__(self, token: str | None, context: ssl.SSLContext | None) -> None:
        if token is not None:
            # A file that has the token ends with a line feed.
            token = token.strip()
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
        # The path at a node of the first release, if it differs.
        self.released_path: str | None = None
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
            request.path, request.released_path = f"/kvstore/?key={quoted}", request.path
        return request

    def add_parameter(self, parameter: str) -> None:
        """Adds `NAME=VALUE` to the path."""
        self.path = _with(self.path, parameter)
        if self.released_path is not None:
            self.released_path = _with(self.released_path, parameter)

    def may_have_written(self, entry: dict[str, Any]) -> bool:
        """Returns whether this write may have been applied, given the key's current entry.

        Each version of a key is written once.
        """
        asked = json.loads(self.body or b"{}")
        return bool(entry["ver"] > asked["ver"] or entry["val"] == asked["val"])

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
        status, body = self._exchange(address, access, self.path, until)
        if self.released_path is not None and status in (400, 405):
            why = _own_error(_parse(body)) or ""
            if (status == 405 and why) or 'no parameter "key"' in why:
                return self._exchange(address, access, self.released_path, until)
        return status, body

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
        with response:
            if response.status == 407 and request.has_proxy():
                raise _NotSent("the proxy asks for a password (status 407)")
            access.responding.add(address)
            self.cluster = response.headers.get("paxos-cluster-id")
            body = bytearray()
            while part := response.read(1 << 16):
                body += part
                if len(body) > _ANSWER_MAX:
                    raise OSError(f"the answer is longer than {_ANSWER_MAX} bytes")
            return response.status, bytes(body)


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

    Nodes of the first release send no code, and no other field either. Whatever a proxy sends in a
    node's name says nothing about the request.
    """
    if not isinstance(answer, dict) or not isinstance(answer.get("error"), str):
        return None
    is_own = isinstance(answer["code"], str) if "code" in answer else len(answer) == 1
    return cast("str", answer["error"]) if is_own else None


def _says_session_ended(answer: Any) -> bool:
    return answer.get("code") == "session_lost" or "session is not open" in answer["error"]


def _is_entry(answer: Any) -> bool:
    types = {"key": str, "val": str, "ver": int}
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
