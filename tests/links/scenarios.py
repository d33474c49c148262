"""The scenarios. Each begins with a new cluster on fast links and disks, which node 0 leads."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import signal
import statistics
from asyncio import sleep
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from time import monotonic as now

from client import Client, Failed, decode
from cluster import CLIENT_PORT, Cluster, Timeouts
from hosts import peer_ip
from launcher import expect
from load import Call, Calls, Holder, Load, StreamHolder, retry, saturate

KIB, MIB = 1 << 10, 1 << 20
ETCD_DEFAULTS = Timeouts(100, 1000)
# After a fault, goodput must be back within 10 s or 30 rounds (a round trip and a sync).
RECOVERY_S, RECOVERY_ROUNDS = 10, 30


class Report:
    """The figures of one scenario. A failed check doesn't end the scenario."""

    def __init__(self) -> None:
        self.figures: list[str] = []
        self.passed = True

    def check(self, holds: bool, figure: str) -> None:
        self.figures.append(figure if holds else f"[!] {figure}")
        self.passed &= holds

    def at_most(self, what: str, value: float, limit: float, unit: str = "") -> None:
        shown = "never" if value == inf else f"{round(value, 2):g} {unit}".strip()
        self.check(value <= limit, f"{what} {shown} (max {limit:.3g})")

    async def recovers(
        self, what: str, load: Load, within_s: float = RECOVERY_S, latency_s: float = 1, steady_s: float = 4
    ) -> None:
        self.at_most(what, await load.recovery(within_s, latency_s, steady_s), within_s, "s")


Body = Callable[[Cluster, Report], Awaitable[None]]


@dataclass
class Scenario:
    body: Body
    timeouts: Timeouts | None
    # Otherwise the data is in memory, so that other work on the disk doesn't count.
    on_disk: bool


SCENARIOS: dict[str, Scenario] = {}


def scenario(timeouts: Timeouts | None = None, on_disk: bool = False) -> Callable[[Body], Body]:
    def register(body: Body) -> Body:
        SCENARIOS[body.__name__.replace("_", "-")] = Scenario(body, timeouts, on_disk)
        return body

    return register


# ---- Slow links


@scenario(ETCD_DEFAULTS)
async def short_outages(cluster: Cluster, report: Report) -> None:
    """30 ms, 20 Mbit/s, a sixth of it used: puts recover after two outages of 1.5 s."""
    cluster.hosts.set_links(30, 20)
    load = Load(lambda: cluster.anywhere().put(4 * KIB), 100)
    for _ in range(2):
        await sleep(5)
        cluster.hosts.set_links(30, 20, loss_percent=100)
        await sleep(1.5)
        cluster.hosts.set_links(30, 20)
    await report.recovers("recovery", load)
    report.at_most("bytes sent per byte put", cluster.hosts.sent() / len(load.calls) / 4 / KIB, 2 * len(cluster.nodes))


@scenario()
async def large_value(cluster: Cluster, report: Report) -> None:
    """30 ms, 10 Mbit/s: a put of 1 MiB succeeds, and so do small puts after it."""
    cluster.hosts.set_links(30, 10)
    await sleep(1)
    # The whole command of an embedded machine has 1 MiB at most.
    call = await Call().make(lambda: cluster.at[0].put(MIB - KIB if cluster.is_embedded else MIB))
    report.at_most("large put", call.ended - call.began if call.succeeded else inf, RECOVERY_S, "s")
    await report.recovers("small puts", Load(lambda: cluster.anywhere().put(), 10))
    report.at_most("sent", cluster.hosts.sent() / MIB, 2 * len(cluster.nodes), "MiB")


@scenario(ETCD_DEFAULTS)
async def follower_puts(cluster: Cluster, report: Report) -> None:
    """100 ms: a value that is put at a follower crosses each link about once."""
    cluster.hosts.set_links(100)
    before = cluster.hosts.sent()
    calls = await Load(lambda: cluster.at[1].put(4 * KIB), 30).finish(8)
    report.check(not calls.failures(), str(calls))
    copies = (cluster.hosts.sent() - before) / len(calls) / 4 / KIB
    report.at_most("bytes sent per byte put", copies, len(cluster.nodes) * 5 / 3)


@scenario()
async def lossy_links(cluster: Cluster, report: Report) -> None:
    """30 ms, 100 Mbit/s, 1 % loss: no put at a follower fails."""
    cluster.hosts.set_links(30, 100, loss_percent=1)
    # At this loss, one TCP connection carries about 500 KB/s.
    calls = await Load(lambda: cluster.at[1].put(4 * KIB), 50).finish(15)
    report.check(not calls.failures() and calls.latency_ms() < 1000, str(calls))


async def partition(cluster: Cluster, report: Report, *cuts: tuple[int, int]) -> None:
    async def write_and_read() -> None:
        await cluster.at[1].put(KIB)
        await cluster.at[1].has()

    cluster.hosts.set_links(30, 100)
    cut_off, others = Load(write_and_read, 20), Load(lambda: cluster.anywhere(but=1).put(KIB), 20)
    await sleep(1)
    for cut in cuts:
        cluster.hosts.cut(*cut)
    await report.recovers("follower served after", cut_off, latency_s=2, steady_s=10)
    calls = await others.finish()
    report.check(not calls.failures(), f"at the others {calls}")


@scenario()
async def partial_partition(cluster: Cluster, report: Report) -> None:
    """A follower that reaches everybody but the leader serves writes and reads."""
    await partition(cluster, report, (0, 1), (1, 0))


@scenario()
async def cut_to_leader(cluster: Cluster, report: Report) -> None:
    """A follower whose packets to the leader are lost serves writes and reads."""
    await partition(cluster, report, (1, 0))


@scenario()
async def cut_from_leader(cluster: Cluster, report: Report) -> None:
    """A follower that gets no packets from the leader serves writes and reads."""
    await partition(cluster, report, (0, 1))


# ---- Failover


@scenario()
async def fast_failover(cluster: Cluster, report: Report) -> None:
    """1 ms: the median of nine failovers is below 0.6 s."""
    cluster.hosts.set_links(1)
    times = []
    for _ in range(9):
        await sleep(1 + random.random() / 10)
        leader, killed = await cluster.leader(), now()
        cluster.kill(leader)
        load = Load(lambda: cluster.anywhere().put(), 100)
        while not (answers := [call.ended for call in load.calls if call.succeeded]):
            expect(now() - killed < RECOVERY_S, f"no put for {RECOVERY_S} s after a failover")
            await sleep(0.05)
        load.stop()
        times.append(min(answers) - killed)
        cluster.start(leader)
        await cluster.ready(leader)
    report.at_most("median", statistics.median(times), 0.6, "s")
    report.at_most("longest", max(times), RECOVERY_S, "s")


async def slow_failover(cluster: Cluster, report: Report, round_s: float) -> None:
    load = Load(lambda: cluster.anywhere().put(KIB), 5)
    within_s, latency_s = RECOVERY_ROUNDS * round_s, 10 * round_s
    await report.recovers("served after", load, within_s, latency_s, steady_s=10)
    cluster.kill(await cluster.leader())
    await report.recovers("failover", load, within_s, latency_s, steady_s=10)


@scenario()
async def slow_disks(cluster: Cluster, report: Report) -> None:
    """Syncs of 500 ms: puts succeed before and after a failover."""
    cluster.hosts.set_disks(500)
    await slow_failover(cluster, report, round_s=0.5)


@scenario()
async def worst_case(cluster: Cluster, report: Report) -> None:
    """300 ms, 10 Mbit/s, 1 % loss, syncs of 1 s: puts succeed before and after a failover."""
    cluster.hosts.set_links(300, 10, loss_percent=1)
    cluster.hosts.set_disks(1000)
    await slow_failover(cluster, report, round_s=1.3)


@scenario()
async def hanging_disk(cluster: Cluster, report: Report) -> None:
    """A leader whose disk hangs is replaced, and serves again when the disk does."""
    load = Load(lambda: cluster.anywhere(but=0).put(), 20)
    await sleep(1)
    cluster.hosts.disks[0].hangs = True
    await report.recovers("failover", load)
    cluster.hosts.disks[0].hangs = False
    report.at_most("old leader back after", await retry(cluster.at[0].put, RECOVERY_S), RECOVERY_S, "s")


@scenario(Timeouts(250, 5000))
async def watches(cluster: Cluster, report: Report) -> None:
    """An election timeout of 5 s: watches that require a leader survive two failovers."""
    survived: list[bool] = []
    for _ in range(2):
        leader = await cluster.leader()
        events = [await cluster.at[node].watch(b"pods") for node in cluster.nodes if node != leader]
        cluster.kill(leader)
        report.at_most("failover", await retry(lambda: cluster.anywhere().put(key=b"pods"), 30), 30, "s")
        await asyncio.wait(events, timeout=5)
        survived += [event.done() and event.result() for event in events]
        cluster.start(leader)
        await cluster.ready(leader)
    report.check(all(survived), f"{sum(survived)} of {len(survived)} watches survived")


# ---- Catching up


@scenario(ETCD_DEFAULTS)
async def catch_up_far(cluster: Cluster, report: Report) -> None:
    """200 ms, 1 Gbit/s: a follower fetches 100 MiB within 85 round trips."""
    cluster.kill(2)
    await cluster.fill(6400, 16 * KIB)
    cluster.hosts.set_links(200, 1000)
    cluster.start(2)
    report.at_most("round trips", await cluster.time_to_read(2, 60) / 0.2, 85)


async def catch_up(cluster: Cluster, report: Report, missing_mib: int) -> None:
    """Starts node 2 while puts take a sixth of each link."""
    cluster.hosts.set_links(30, 20)
    term, before = await cluster.term(), cluster.hosts.sent(to=2)
    load = Load(lambda: cluster.anywhere(but=2).put(4 * KIB), 100)
    cluster.start(2)
    # The transfer may leave half of the link to other traffic.
    within_s = 5 + 2 * missing_mib * MIB * 8 / 20e6
    report.at_most("caught up after", await cluster.time_to_read(2, 2 * within_s), within_s, "s")
    # The amount also shows whether the log or a snapshot was sent.
    mib = (cluster.hosts.sent(to=2) - before - len(load.calls) * 4 * KIB) / MIB
    report.check(0.8 <= mib / missing_mib <= 1.75, f"received {mib:.1f} MiB for {missing_mib}")
    calls = await load.finish()
    report.check(not calls.failures() and calls.latency_ms(0.99) < 1000, f"live puts: {calls}")
    report.at_most("new terms", await cluster.term() - term, 0)


@scenario()
async def catch_up_by_log(cluster: Cluster, report: Report) -> None:
    """30 ms, 20 Mbit/s: a follower fetches 8 MiB of log once, and live puts go on."""
    await cluster.fill(256, 64 * KIB)
    await cluster.ready(2)
    cluster.kill(2)
    await cluster.fill(128, 64 * KIB)
    await catch_up(cluster, report, 8)


@scenario()
async def catch_up_by_snapshot(cluster: Cluster, report: Report) -> None:
    """30 ms, 20 Mbit/s: a follower fetches a snapshot of 16 MiB once, and live puts go on."""
    await cluster.fill(256, 64 * KIB)
    await cluster.ready(2)
    cluster.kill(2)
    # More slots than `tail` and `snapshot_every` keep. An embedded state of this size has a
    # snapshot only every 2,048 slots.
    for _ in range(4400):
        await cluster.at[0].put()
    await catch_up(cluster, report, 16)


@scenario()
async def short_absence(cluster: Cluster, report: Report) -> None:
    """30 ms, 10 Mbit/s: a follower that misses 10 s of small puts needs no snapshot."""
    await cluster.fill(256, 64 * KIB)
    await cluster.ready(2)
    cluster.hosts.set_links(30, 10)
    cluster.kill(2)
    await Load(cluster.at[0].put, 300).finish(10)
    cluster.start(2)
    report.at_most("caught up after", await cluster.time_to_read(2, 60), 6, "s")


# ---- Load


@scenario(ETCD_DEFAULTS)
async def lease_renewals(cluster: Cluster, report: Report) -> None:
    """1,000 leases of 10 s, each renewed three times in that time, cost few syncs."""
    cluster.hosts.set_links(2)
    leases = itertools.cycle(await asyncio.gather(*(cluster.at[0].grant(10) for _ in range(1000))))
    before, start = cluster.hosts.syncs(), now()
    load = Load(lambda: cluster.anywhere().renew(next(leases)), 300)
    await sleep(10)
    report.at_most("syncs of a node", (cluster.hosts.syncs() - before) / len(cluster.nodes) / (now() - start), 20, "/s")
    calls = await load.finish()
    report.check(not calls.failures(), str(calls))


@scenario()
async def lease_outage(cluster: Cluster, report: Report) -> None:
    """300 ms: little of an outage of 8 s counts against a lease."""
    cluster.hosts.set_links(300)
    await sleep(4)
    client, ttl_s = cluster.at[0], 15
    lease = await client.grant(ttl_s)
    granted = now()
    await client.put(key=b"leased", lease=lease)
    await sleep(3)
    cut = now()
    cluster.hosts.set_links(300, loss_percent=100)
    await sleep(8)
    cluster.hosts.set_links(300)
    expect(await retry(client.put, 30) < inf, "no put succeeds after the outage")
    # The lease would last until then if none of the outage counted.
    due = granted + ttl_s + now() - cut
    while await client.has(b"leased", serializable=True):
        expect(now() < due + 10, "the lease does not expire")
        await sleep(0.05)
    report.at_most("counted", due - now(), 3.5, "s")


@scenario()
async def stalled_sessions(cluster: Cluster, report: Report) -> None:
    """All disks stall for 15 s: 200 leases of 3 s on each stream stay, beside puts and grants."""
    ttl_s, count = 3, 200
    holders: list[StreamHolder] = []
    keys: list[bytes] = []

    async def leased(client: Client, key: bytes) -> int:
        lease = await client.grant(ttl_s)
        await client.put(key=key, lease=lease)
        keys.append(key)
        return lease

    async def put_and_grant(node: int, lease: int) -> None:
        client = cluster.at[node]
        put = asyncio.create_task(Call().make(partial(client.put, key=b"more%d" % node, lease=lease)))
        holders[node].others += [unrenewed, await client.grant(ttl_s)]
        await put

    first_leases = []
    for node, client in enumerate(cluster.at):
        leases = await asyncio.gather(*(leased(client, b"%d/%d" % (node, it)) for it in range(count)))
        holders.append(StreamHolder(client, leases))
        first_leases.append(leases[0])
    await sleep(2)
    syncs = cluster.hosts.syncs()
    await sleep(3)
    report.at_most("syncs of renewals", cluster.hosts.syncs() - syncs, len(cluster.nodes))
    # Its first renewal needs a disk, and must hold up no other lease on the stream.
    unrenewed = await cluster.at[0].grant(30)
    for disk in cluster.hosts.disks:
        disk.hangs = True
    for holder in holders:
        holder.others.append(unrenewed)
    # Neither must a long queue of renewals that only the log can answer.
    holders[0].once += range(1, 20_001)
    writers = [Load(partial(put_and_grant, node, first_leases[node]), 1) for node in cluster.nodes]
    await sleep(15)
    for disk in cluster.hosts.disks:
        disk.hangs = False
    for writer in writers:
        writer.stop()
    report.at_most("put after", await retry(cluster.at[0].put, 30), RECOVERY_S, "s")
    await sleep(2 * ttl_s)
    report.at_most("holders unanswered for", max(holder.silence_s() for holder in holders), ttl_s / 2, "s")
    report.at_most("leases lost", (await asyncio.gather(*map(cluster.at[0].has, keys))).count(False), 0)


@scenario()
async def faults_at_expiry(cluster: Cluster, report: Report) -> None:
    """20 ms: pauses, stalls, cuts and restarts meet expiries. No lease ends early, and each ends."""
    cluster.hosts.set_links(20)
    ttl_s, early, late = 2, [0.0], [0.0]

    async def hold(key: bytes, client: Client, after_s: float) -> None:
        """Renews twice, once more around the expiry, and then waits for the end."""
        await sleep(after_s)
        promised = now() + ttl_s
        lease = await client.grant(ttl_s)
        await client.put(key=key, lease=lease)
        for pause_s in 0, 0.2, random.uniform(ttl_s - 0.3, ttl_s + 0.3):
            await sleep(pause_s)
            if (call := await Call().make(partial(cluster.anywhere().renew, lease))).succeeded:
                promised = call.began + ttl_s
        while True:
            with contextlib.suppress(Failed):
                if not await cluster.anywhere().has(key, timeout_s=0.3):
                    break
            expect(now() < promised + 30, "a lease does not expire")
            await sleep(0.03)
        early.append(promised - now())
        late.append(now() - max(promised, healed))

    for fault, target in itertools.product(["pause", "stall", "cut", "restart"], ["leader", "majority"]):
        healed, leader = inf, await cluster.leader()
        others = [node for node in cluster.nodes if node != leader]
        nodes = [leader, *others[: len(others) // 2 if target == "majority" else 0]]
        keys = (b"%s/%s/%d" % (fault.encode(), target.encode(), it) for it in range(20))
        holders = asyncio.gather(*(hold(key, cluster.anywhere(), it / 25) for it, key in enumerate(keys)))
        await sleep(ttl_s + 0.5)
        await disturb(cluster, fault, nodes, random.choice([0.3, ttl_s + 0.5]))
        expect(await retry(lambda: cluster.anywhere().put(), 30) < inf, f"no put after the {fault}")
        healed = now()
        await holders
        for node in cluster.nodes:
            await cluster.ready(node)
    report.at_most("early by", max(early), 0, "s")
    report.at_most("late by", max(late), ttl_s + 3, "s")


@scenario()
async def absences_in_turn(cluster: Cluster, report: Report) -> None:
    """One follower after the other is paused: a dead holder's lease still ends on time."""
    client, ttl_s, followers = cluster.at[0], 15, cluster.nodes[1:]
    lease = await client.grant(ttl_s)
    await client.put(key=b"leased", lease=lease)
    for _ in range(2):
        await client.renew(lease)
        await sleep(0.3)
    due = now() - 0.3 + ttl_s
    for node in followers:
        await disturb(cluster, "pause", [node], 10 / len(followers))
        await cluster.ready(node)
    told_s = (await cluster.at[1].call("Lease/LeaseTimeToLive", {1: lease})).get(3, 0)
    report.at_most("remaining time is off by", abs(due - now() - told_s), 2, "s")
    while await client.has(b"leased"):
        await sleep(0.05)
    report.at_most("late by", now() - due, 1.5, "s")


async def disturb(cluster: Cluster, fault: str, nodes: list[int], seconds: float) -> None:
    """Pauses `nodes`, stalls their disks, cuts their outgoing links, or kills and restarts them."""
    for node in nodes:
        if fault == "pause":
            cluster.running[node].send_signal(signal.SIGSTOP)
        elif fault == "restart":
            cluster.kill(node)
        elif fault == "cut":
            for other in set(cluster.nodes) - {node}:
                cluster.hosts.cut(node, other)
        cluster.hosts.disks[node].hangs = fault == "stall"
    await sleep(seconds)
    cluster.hosts.set_links(20)
    for node in nodes:
        cluster.hosts.disks[node].hangs = False
        if fault == "restart":
            cluster.start(node)
        cluster.running[node].send_signal(signal.SIGCONT)


async def overload(cluster: Cluster, report: Report, *, size: int, clients: int, peak_min: int, finding: str) -> None:
    """Offers three times the peak for 20 s, and then half of it. `clients` saturate the cluster."""
    # Other calls must not queue behind the puts in this client.
    writers = cluster.new_clients()

    async def put() -> None:
        await random.choice(writers).put(size)

    async def leased(key: bytes) -> int:
        lease = await cluster.at[0].grant(10)
        await cluster.at[0].put(key=key, lease=lease)
        return lease

    if has_leases := not cluster.is_embedded:
        leases = await asyncio.gather(*(leased(b"renewed%d" % node) for node in cluster.nodes))
        holders = [Holder(partial(cluster.at[node].renew, leases[node]), 10) for node in cluster.nodes]
    term = await cluster.term()
    peak = await saturate(put, clients, 7)
    report.check(peak >= peak_min, f"peak {peak:.0f} puts/s (min {peak_min:.0f})")
    peak = max(peak, peak_min)
    before = await Load(put, peak / 2).finish(4)
    expect(not before.failures(), f"at half of it {before}")
    if has_leases:
        await leased(b"unrenewed")

    load = Load(put, 3 * peak)
    has_doctor = cluster.setup.binaries[0].name in ("node", "paxos-etcd")
    diagnosis = asyncio.create_task(diagnose(cluster, report, finding)) if has_doctor else None
    await sleep(20)
    share = load.calls.goodput(last_s=15) / peak
    report.check(share > 0.7, f"goodput at 3x {100 * share:.0f} % (min 70)")

    load.rate = peak / 2
    if finding == "slow_disk":
        # A checkpoint holds such a disk for seconds at any load, so the bound is 30 rounds of 1 s.
        await report.recovers("goodput back after", load, within_s=30, latency_s=10)
    else:
        await report.recovers("latency back after", load, latency_s=min(3, 0.25 + 2 * before.latency_ms(0.99) / 1000))
    if has_leases:
        report.at_most("unrenewed leases left", await cluster.at[0].has(b"unrenewed", serializable=True), 0)
        alive = [await cluster.at[0].has(b"renewed%d" % node, serializable=True) for node in cluster.nodes]
        report.at_most("renewed leases lost", alive.count(False), 0)
        report.at_most("holders unanswered for", max(holder.silence_s() for holder in holders), 10, "s")
    report.at_most("new terms", await cluster.term() - term, 0)
    if diagnosis:
        await diagnosis


async def diagnose(cluster: Cluster, report: Report, finding: str) -> None:
    """Checks that the doctor and a metric name the bottleneck."""
    codes: set[str] = set()
    for _ in range(3):
        await sleep(4)
        findings = (await cluster.get("/diagnosis"))["findings"]
        codes |= {it["code"] for it in findings if it["nodes"] and it["severity"] != "note"}
    report.check(finding in codes, f"doctor finds {'+'.join(sorted(codes)) or 'nothing'} (wanted {finding})")
    if finding == "slow_link":
        utilization = await cluster.metric("paxos_link_utilization")
        report.check(utilization > 0.7, f"link utilization {utilization:.2f} (min 0.7)")
    else:
        seconds, count = [await cluster.metric(f"paxos_commit_seconds_{it}") for it in ("sum", "count")]
        report.check(seconds > 0.05 * count, f"{count:.0f} commits took {seconds:.0f} s")


@scenario()
async def many_small_puts(cluster: Cluster, report: Report) -> None:
    """300 ms, syncs of 500 ms: a follower serves 1,000 puts a second, thousands at a time."""
    cluster.hosts.set_links(300, 100)
    cluster.hosts.set_disks(500)
    await retry(cluster.at[1].put, 30)
    calls = await Load(lambda: cluster.at[1].put(100), 1000).finish(20)
    report.check(not calls.failures(), str(calls))


@scenario()
async def burst(cluster: Cluster, report: Report) -> None:
    """30 ms, 10 Mbit/s: puts that arrive at once and take 10 s all succeed."""
    cluster.hosts.set_links(30, 10)
    await sleep(1)
    put = partial(cluster.at[0].call, "KV/Put", {1: b"k", 2: random.randbytes(16 * KIB)}, 60)
    calls = Calls(await asyncio.gather(*(Call().make(put) for _ in range(750))))
    report.check(not calls.failures(), str(calls))


@scenario()
async def overloaded_links(cluster: Cluster, report: Report) -> None:
    """30 ms, 10 Mbit/s, three times the peak load: goodput, leader and leases stay."""
    cluster.hosts.set_links(30, 10)
    # A link carries 73 of these values a second.
    await overload(cluster, report, size=16 * KIB, clients=24, peak_min=50, finding="slow_link")


@scenario()
async def short_deadlines(cluster: Cluster, report: Report) -> None:
    """100 ms, 10 Mbit/s, three times the capacity in puts of 512 KiB that have 3 s: goodput and reads stay."""
    cluster.hosts.set_links(100, 10)
    await sleep(2)
    # A link carries this many of these values a second. A lone put at a follower takes 1 to 2 s.
    capacity = 2.3
    put = partial(cluster.new_clients()[1].call, "KV/Put", {1: b"large", 2: random.randbytes(512 * KIB)})
    await put()
    puts = Load(partial(put, 3, is_deadline=True), 3 * capacity)
    reads = Load(lambda: cluster.at[1].has(timeout_s=5), 2)
    await sleep(30)
    percent = 100 * puts.calls.goodput(20) / capacity
    puts.stop()
    reads.stop()
    report.check(percent >= 40, f"goodput {percent:.0f} % (min 40)")
    report.at_most("small put after", await retry(cluster.at[1].put, 10), 4, "s")
    report.at_most("failed reads", (await reads.finish()).failures(), 0)
    await puts.finish()


@scenario(on_disk=True)
async def overloaded_disks(cluster: Cluster, report: Report) -> None:
    """Disks of 8 MiB/s with syncs of 100 ms, three times the peak load: goodput, leader and leases stay."""
    # The journal grows to its full size first, which would lower the measured peak.
    await cluster.fill(1000, 64 * KIB)
    # Slow syncs alone limit nothing, because batches grow.
    cluster.hosts.set_disks(100, 8 * MIB)
    await overload(cluster, report, size=64 * KIB, clients=32, peak_min=20, finding="slow_disk")


# ---- Distance


@scenario()
async def far_client(cluster: Cluster, report: Report) -> None:
    """A client is 100 ms away: a put and a read of 1 MiB each take less than three round trips."""
    cluster.kill(1)
    cluster.hosts.set_distance(1, 100)
    client = Client(peer_ip(0), CLIENT_PORT)
    with cluster.hosts.at(1):
        await client.has()
    # TCP needs some of these to open its own window.
    report.at_most("put", min([await retry(lambda: client.put(MIB, b"k"), 5) for _ in range(12)]), 0.3, "s")
    report.at_most("read", min([await retry(client.has, 5) for _ in range(12)]), 0.3, "s")


@scenario(ETCD_DEFAULTS)
async def lagging_member(cluster: Cluster, report: Report) -> None:
    """One member is 60 ms and 10 Mbit/s away: it keeps a lease and a watch during an import of 25 MiB."""
    far = cluster.at[2]
    cluster.hosts.set_distance(2, 60, 10)
    await sleep(1)
    holder, watch = Holder(partial(far.renew, await far.grant(5)), 5), await far.watch(b"last")
    await cluster.fill(400, 64 * KIB)
    late = asyncio.create_task(far.watch(b"last"))
    await sleep(2)
    await cluster.at[0].put(key=b"last")
    report.check(await asyncio.wait_for(watch, 90), "the watch gets its event")
    report.check(await asyncio.wait_for(await late, 5), "so does one that began meanwhile")
    report.at_most("holder unanswered for", holder.silence_s(), 5, "s")


@scenario(ETCD_DEFAULTS)
async def abandoned_member_add(cluster: Cluster, report: Report) -> None:
    """300 ms: a member gets its address although the caller gives up after the first entry."""
    cluster.hosts.set_links(300)
    await sleep(2)
    url = b"http://127.0.0.1:2390"

    async def is_listed() -> None:
        if decode((await cluster.at[0].call("Cluster/MemberList", {}))[2]).get(3) != url:
            raise Failed("another member is the last")

    # The read barrier takes one round trip, and the first entry another. In between, `node` probes
    # the address, and then passes a second barrier.
    timeout_s = 0.8 if cluster.setup.binaries[0].name == "node" else 0.5
    call = await Call().make(partial(cluster.at[0].call, "Cluster/MemberAdd", {1: url, 2: True}, timeout_s))
    report.check(not call.succeeded, "the caller gives up")
    report.at_most("listed after", await retry(is_listed, 10), 5, "s")


@scenario()
async def promotion_under_load(cluster: Cluster, report: Report) -> None:
    """300 ms: a new member becomes a voter while clients write 500 values a second."""
    new, leader = cluster.nodes[-1], cluster.at[0]
    await leader.call("Cluster/MemberRemove", {1: (await cluster.at[new].status()).member})
    cluster.hosts.processes.stop(cluster.running.pop(new))
    await leader.call("Cluster/MemberAdd", {1: cluster.peer_url(new).encode()})
    cluster.hosts.set_links(300)
    load = Load(leader.put, 500)
    await sleep(4)
    cluster.start(new, "--data-dir=joined", "--initial-cluster-state=existing")

    async def all_vote() -> None:
        if any(member["role"] != "voter" for member in (await cluster.get("/members"))["members"]):
            raise Failed("it is still a learner")

    report.at_most("a voter after", await retry(all_vote, 40), 15, "s")
    calls = await load.finish(2)
    report.check(not calls.failures(), str(calls))


@scenario(Timeouts(100, 3000))
async def handover(cluster: Cluster, report: Report) -> None:
    """The last node is near: it follows a stopped or removed leader, and another does if it hangs."""
    near = cluster.nodes[-1]
    for far in cluster.nodes[1:-1]:
        cluster.hosts.set_distance(far, 100)
    for event in "stop", "hang", "removal":
        await Load(cluster.at[0].put, 10).finish(2)
        if event == "hang":
            cluster.running[near].send_signal(signal.SIGSTOP)
        if event == "removal":
            await cluster.at[near].call("Cluster/MemberRemove", {1: (await cluster.at[0].status()).member})
            cluster.hosts.processes.stop(cluster.running.pop(0))
        else:
            cluster.kill(0, signal.SIGTERM)
        if event == "hang":
            # If it went on, it would still take over.
            cluster.kill(near)
            cluster.start(near)
        report.at_most(f"put after {event}", await retry(cluster.at[1].put, 10), 2, "s")
        if event != "hang":
            report.check((leader := await cluster.leader()) == near, f"node {leader} leads")
        if event != "removal":
            cluster.start(0)
            await cluster.ready(0)
            await cluster.restore_leader()


@scenario()
async def alarms(cluster: Cluster, report: Report) -> None:
    """100 ms: the leader and a follower each list an alarm as soon as the other has changed it."""
    cluster.hosts.set_links(100)
    await sleep(1)
    activate, deactivate, no_space = 1, 2, 1
    for (changer, lister), action in itertools.product([(0, 1), (1, 0)], [activate, deactivate]):
        await cluster.at[changer].call("Maintenance/Alarm", {1: action, 2: 7, 3: no_space})
        is_listed = 2 in await cluster.at[lister].call("Maintenance/Alarm", {})
        report.check(is_listed == (action == activate), f"node {lister} lists {int(is_listed)}")
