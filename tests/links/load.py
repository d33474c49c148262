"""Generates load, and measures how it is served."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from math import inf
from time import monotonic as now

from client import Client, Failed, Message

Request = Callable[[], Awaitable[object]]


@dataclass
class Call:
    began: float = field(default_factory=now)
    ended: float = inf
    succeeded: bool = False

    async def make(self, request: Request) -> Call:
        try:
            await request()
            self.succeeded = True
        except Failed:
            pass
        self.ended = now()
        return self


class Calls(list[Call]):
    def failures(self) -> int:
        return sum(not call.succeeded for call in self)

    def latency_ms(self, quantile: float = 0.5) -> float:
        times = sorted(call.ended - call.began for call in self if call.succeeded)
        return 1000 * times[int(quantile * len(times))] if times else inf

    def goodput(self, last_s: float) -> float:
        """Successes a second, up to now."""
        since = now() - last_s
        return sum(call.succeeded and call.ended >= since for call in self) / last_s

    def __str__(self) -> str:
        latency = f"p50 {self.latency_ms():.0f} ms, p99 {self.latency_ms(0.99):.0f} ms"
        return f"{self.failures()} of {len(self)} failed, {latency}"


class Load:
    """An open loop: `rate` calls a second begin at random times, whatever the answers are."""

    def __init__(self, request: Request, rate: float) -> None:
        self.rate, self.calls = rate, Calls()
        self._tasks: list[asyncio.Task[Call]] = []
        self._generator = asyncio.create_task(self._generate(request))

    async def _generate(self, request: Request) -> None:
        due = now()
        while True:
            self.calls.append(call := Call())
            self._tasks.append(asyncio.create_task(call.make(request)))
            due += random.uniform(0, 2 / self.rate)
            if due > now():
                await asyncio.sleep(due - now())

    def stop(self) -> None:
        self._generator.cancel()

    async def finish(self, after_s: float = 0) -> Calls:
        """Stops the load, and waits for the outstanding answers."""
        await asyncio.sleep(after_s)
        self.stop()
        await asyncio.gather(*self._tasks)
        return self.calls

    async def recovery(self, within_s: float, latency_s: float = 1, steady_s: float = 4) -> float:
        """Waits until all calls that begin in a period of `steady_s` succeed within `latency_s`.

        Returns the seconds until that period's first answer, or infinity if it can't be `within_s`.
        """
        start, index = now(), len(self.calls)
        first: Call | None = None
        while True:
            while index == len(self.calls):
                await asyncio.sleep(0.05)
            call = self.calls[index]
            await asyncio.wait([self._tasks[index]], timeout=max(0, call.began + latency_s - now()))
            index += 1
            if call.succeeded and call.ended - call.began <= latency_s:
                first = first or call
                if call.began - first.began >= steady_s:
                    return first.ended - start
            elif call.began - start > within_s:
                return inf
            else:
                first = None


class Holder:
    """Renews a lease as clients do: one renewal at a time, a third of the TTL after each answer."""

    def __init__(self, renew: Request, ttl_s: float) -> None:
        self._answered, self._longest = now(), 0.0
        self._task = asyncio.create_task(self._hold(renew, ttl_s))

    async def _hold(self, renew: Request, ttl_s: float) -> None:
        while True:
            await asyncio.sleep(ttl_s / 3)
            await retry(renew, inf)
            self._answered, self._longest = now(), self.silence_s()

    def silence_s(self) -> float:
        """The longest time without an answer. A client gives up its lease after one TTL."""
        return max(self._longest, now() - self._answered)


class StreamHolder:
    """Renews all its leases on one stream twice a second, and does not wait for answers."""

    def __init__(self, client: Client, leases: list[int]) -> None:
        self._answered, self._longest = dict.fromkeys(leases, now()), 0.0
        # Leases that are renewed, too, each time or once, but need no answer in time.
        self.others: list[int] = []
        self.once: list[int] = []
        self._task = asyncio.create_task(self._hold(client))

    async def _hold(self, client: Client) -> None:
        renew = await client.keep_alive(min(self._answered), self._receive)
        while True:
            for lease in [*self.once, *self.others, *self._answered]:
                renew(lease)
            self.once.clear()
            await asyncio.sleep(0.5)

    def _receive(self, answer: Message | Failed) -> None:
        if not isinstance(answer, Failed) and answer.get(3) and answer[2] in self._answered:
            self._longest = max(self._longest, now() - self._answered[answer[2]])
            self._answered[answer[2]] = now()

    def silence_s(self) -> float:
        """The longest time for which a lease got no answer."""
        return max(self._longest, now() - min(self._answered.values()))


async def saturate(request: Request, clients: int, seconds: float) -> float:
    """Returns the goodput of a closed loop, in which each client waits for its answer."""
    calls, end = Calls(), now() + seconds

    async def client() -> None:
        while now() < end:
            calls.append(call := await Call().make(request))
            await asyncio.sleep(0 if call.succeeded else 0.05)

    running = asyncio.gather(*(client() for _ in range(clients)))
    await asyncio.sleep(seconds)
    # The first second warms up.
    goodput = calls.goodput(seconds - 1)
    await running
    return goodput


async def retry(request: Request, within_s: float) -> float:
    """Returns the seconds until `request` succeeds, or infinity."""
    start = now()
    while now() - start < within_s:
        if (await Call().make(request)).succeeded:
            return now() - start
        await asyncio.sleep(0.05)
    return inf
