"""A small client of etcd's gRPC. Unlike a library it never retries, so a scenario sees every error."""

from __future__ import annotations

import asyncio
import random
import struct
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, cast

# HTTP/2: frame types, flags, settings and an error code.
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE, CANCEL = 4, 8
FRAME_HEAD, FRAME_BYTES_MAX = struct.Struct(">IBI"), 16384
TIMEOUT_S = 15

# A protobuf message: the last number or bytes of each tag.
Message = dict[int, Any]


class Failed(Exception):
    """A call got an error, or no answer."""


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(message: Message) -> bytes:
    return b"".join(
        varint(tag << 3) + varint(it) if isinstance(it, int) else varint(tag << 3 | 2) + varint(len(it)) + it
        for tag, it in message.items()
    )


def decode(data: bytes) -> Message:
    at = 0

    def number() -> int:
        nonlocal at
        byte, at = data[at], at + 1
        return byte if byte < 128 else byte & 127 | number() << 7

    message: Message = {}
    while at < len(data):
        head, value = number(), number()
        if head & 7 == 2:
            message[head >> 3], at = data[at : at + value], at + value
        else:
            message[head >> 3] = value
    return message


@dataclass
class Stream:
    # Gets each message, and a `Failed` at the end.
    deliver: Callable[[Message | Failed], object]
    window: int
    unsent: bytearray
    stays_open: bool
    received: bytearray = field(default_factory=bytearray)


class Connection(asyncio.Protocol):
    """As much of HTTP/2 as gRPC needs. It doesn't decode headers, so errors have no status code."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.input, self.output = bytearray(), bytearray()
        self.streams: dict[int, Stream] = {}
        self.sending: dict[int, Stream] = {}
        self.next_stream, self.window, self.initial_window, self.closed = 1, 65535, 65535, False
        self.transport.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        # No scenario receives this much, so the windows are never refilled.
        self._send(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, 1 << 30))
        self._send(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))

    def connection_lost(self, _error: Exception | None) -> None:
        self.closed = True
        for number in list(self.streams):
            self._end(number, "connection lost")

    def data_received(self, data: bytes) -> None:
        self.input += data
        while len(self.input) >= FRAME_HEAD.size:
            head, flags, number = FRAME_HEAD.unpack_from(self.input)
            if len(self.input) < (end := FRAME_HEAD.size + (head >> 8)):
                break
            self._receive(head & 255, flags, number, bytes(self.input[FRAME_HEAD.size : end]))
            del self.input[:end]
        self._send_data()

    def open(
        self,
        method: str,
        request: Message,
        deliver: Callable[[Message | Failed], object],
        deadline_s: float = 0,
        stays_open: bool = False,
    ) -> int:
        number, self.next_stream = self.next_stream, self.next_stream + 2
        headers = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": "localhost"}
        headers |= {"content-type": "application/grpc", "te": "trailers"}
        if deadline_s:
            headers["grpc-timeout"] = f"{round(1000 * deadline_s)}m"
        if stays_open:
            # As in Kubernetes and the Go client: the stream ends if the node has no leader.
            headers["hasleader"] = "true"
        literals = (f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items())
        self._send(HEADERS, END_HEADERS, number, "".join(literals).encode())
        self.streams[number] = Stream(deliver, self.initial_window, bytearray(), stays_open)
        self.send_message(number, request)
        return number

    def send_message(self, number: int, request: Message) -> None:
        if stream := self.streams.get(number):
            body = encode(request)
            stream.unsent += struct.pack(">BI", 0, len(body)) + body
            self.sending[number] = stream
            self._send_data()

    def cancel(self, number: int) -> None:
        self._send(RST_STREAM, 0, number, struct.pack(">I", CANCEL))
        self._end(number, "no answer")

    def _send(self, kind: int, flags: int, number: int, body: bytes = b"") -> None:
        if not self.output:
            asyncio.get_running_loop().call_soon(self._flush)
        self.output += FRAME_HEAD.pack(len(body) << 8 | kind, flags, number) + body

    def _flush(self) -> None:
        if not self.transport.is_closing():
            self.transport.write(self.output)
        self.output = bytearray()

    def _send_data(self) -> None:
        for number, stream in list(self.sending.items()) if self.window > 0 else ():
            while (size := min(FRAME_BYTES_MAX, self.window, stream.window, len(stream.unsent))) > 0:
                is_last = size == len(stream.unsent) and not stream.stays_open
                self._send(DATA, END_STREAM if is_last else 0, number, bytes(stream.unsent[:size]))
                del stream.unsent[:size]
                self.window -= size
                stream.window -= size
            if not stream.unsent:
                del self.sending[number]

    def _end(self, number: int, why: str) -> None:
        self.sending.pop(number, None)
        if stream := self.streams.pop(number, None):
            stream.deliver(Failed(why))

    def _receive(self, kind: int, flags: int, number: int, body: bytes) -> None:
        stream = self.streams.get(number)
        if kind == DATA and stream:
            stream.received += body
            while len(stream.received) >= (end := 5 + int.from_bytes(stream.received[1:5], "big")):
                stream.deliver(decode(bytes(stream.received[5:end])))
                del stream.received[:end]
        elif kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM):
            self._end(number, "the node answered with an error")
        elif kind == SETTINGS and not flags & ACK:
            initial = dict(struct.iter_unpack(">HI", body)).get(INITIAL_WINDOW_SIZE, self.initial_window)
            for stream in self.streams.values():
                stream.window += initial - self.initial_window
            self.initial_window = initial
            self._send(SETTINGS, ACK, 0)
        elif kind == PING and not flags & ACK:
            self._send(PING, ACK, 0, body)
        elif kind == GOAWAY:
            self.closed = True
        elif kind == WINDOW_UPDATE and stream:
            stream.window += int.from_bytes(body, "big")
        elif kind == WINDOW_UPDATE and number == 0:
            self.window += int.from_bytes(body, "big")


class Client:
    """Calls one node over one connection, and reconnects when that has ended."""

    def __init__(self, ip: str, port: int) -> None:
        self.address, self._connecting = (ip, port), asyncio.Lock()
        self._connection: Connection | None = None

    async def _connect(self) -> Connection:
        async with self._connecting:
            if not self._connection or self._connection.closed:
                try:
                    _, self._connection = await asyncio.get_running_loop().create_connection(Connection, *self.address)
                except OSError as error:
                    raise Failed(error) from None
            return self._connection

    async def call(
        self, method: str, request: Message, timeout_s: float = TIMEOUT_S, is_deadline: bool = False
    ) -> Message:
        """With `is_deadline`, the node learns the timeout from the header `grpc-timeout`."""
        answers: asyncio.Queue[Message | Failed] = asyncio.Queue()
        connection = await self._connect()
        number = connection.open(method, request, answers.put_nowait, timeout_s if is_deadline else 0)
        timer = asyncio.get_running_loop().call_later(timeout_s, connection.cancel, number)
        answer = await answers.get()
        timer.cancel()
        if isinstance(answer, Failed):
            raise Failed(f"{method} at {self.address[0]}: {answer}")
        return answer

    async def put(self, size: int = 32, key: bytes = b"", lease: int = 0) -> None:
        await self.call("KV/Put", {1: key or b"k%d" % random.randrange(1000), 2: random.randbytes(size), 3: lease})

    async def has(self, key: bytes = b"k", serializable: bool = False, timeout_s: float = TIMEOUT_S) -> bool:
        return 2 in await self.call("KV/Range", {1: key, 7: serializable}, timeout_s)

    async def grant(self, ttl_s: int) -> int:
        return int((await self.call("Lease/LeaseGrant", {1: ttl_s}))[2])

    async def renew(self, lease: int) -> None:
        if not (await self.call("Lease/LeaseKeepAlive", {1: lease})).get(3):
            raise Failed("the lease has expired")

    async def keep_alive(self, lease: int, deliver: Callable[[Message | Failed], object]) -> Callable[[int], None]:
        """Opens a stream with a renewal of `lease`. Returns a function that sends further renewals."""
        connection = await self._connect()
        number = connection.open("Lease/LeaseKeepAlive", {1: lease}, deliver, stays_open=True)
        return lambda lease: connection.send_message(number, {1: lease})

    async def watch(self, key: bytes) -> asyncio.Future[bool]:
        """Creates a watch. The result tells whether it gets an event before it ends."""
        answers: asyncio.Queue[Message | Failed] = asyncio.Queue()
        (await self._connect()).open("Watch/Watch", {1: encode({1: key})}, answers.put_nowait, stays_open=True)
        if isinstance(created := await answers.get(), Failed):
            raise created

        async def gets_event() -> bool:
            answer = await answers.get()
            return not isinstance(answer, Failed) and 11 in answer

        return asyncio.ensure_future(gets_event())

    async def status(self) -> Status:
        answer = await self.call("Maintenance/Status", {})
        return Status(member=decode(answer[1])[2], leader=answer.get(4), term=answer.get(6, 0))

    async def move_leader(self, member: int) -> None:
        await self.call("Maintenance/MoveLeader", {1: member})


@dataclass
class Status:
    member: int
    leader: int | None
    term: int
