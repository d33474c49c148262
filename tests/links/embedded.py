"""A client of the program in `embedded.rs`, which has no leases and no watches."""

from __future__ import annotations

import asyncio
import itertools
import random

from client import TIMEOUT_S, Client, Failed, Status


class EmbeddedClient(Client):
    def __init__(self, ip: str, port: int) -> None:
        super().__init__(ip, port)
        self._numbers = itertools.count()
        self._waiting: dict[int, asyncio.Queue[str]] = {}
        self._receiver: asyncio.Task[None] | None = None

    async def _receive(self, reader: asyncio.StreamReader) -> None:
        try:
            async for line in reader:
                number, answer = line.decode().split(" ", 1)
                self._waiting.pop(int(number)).put_nowait(answer.strip())
        except OSError:
            pass
        while self._waiting:
            self._waiting.popitem()[1].put_nowait("error connection lost")

    async def _ask(self, request: str, timeout_s: float = TIMEOUT_S) -> list[str]:
        number = next(self._numbers)
        try:
            async with self._connecting:
                if not self._receiver or self._receiver.done():
                    reader, self._writer = await asyncio.open_connection(*self.address)
                    self._receiver = asyncio.create_task(self._receive(reader))
            self._waiting[number] = asyncio.Queue()
            self._writer.write(f"{number} {request}\n".encode())
            verdict, *words = (await asyncio.wait_for(self._waiting[number].get(), timeout_s)).split()
        except (OSError, asyncio.TimeoutError) as error:
            raise Failed(repr(error)) from None
        if verdict != "ok":
            raise Failed(" ".join(words))
        return words

    async def put(self, size: int = 32, key: bytes = b"", lease: int = 0) -> None:
        await self._ask(f"put {key.decode() or random.randrange(1000)} {size}")

    async def has(self, key: bytes = b"k", serializable: bool = False, timeout_s: float = TIMEOUT_S) -> bool:
        return await self._ask(f"has {key.decode()}", timeout_s) == ["true"]

    async def status(self) -> Status:
        return Status(*map(int, await self._ask("status")))
