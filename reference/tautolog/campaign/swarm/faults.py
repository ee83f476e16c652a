"""Draws the faults of a seed of `swarm`.

A run has only a few seconds, and most bugs need two or three faults in the right order. So a plan consists of scenarios. A scenario has a
trigger, which is a time or an event, and some faults that strike the machines around it shortly after each other. One scenario often
causes the event of the next one: a crash is followed by an election, a recovery and a change of the in-sync replicas.

A seed has only some kinds of faults and scenarios, so that each of them comes several times. All durations follow the timeouts of the run.

The focus and the features of a seed add faults: full and stalled disks, failed writes of coordinators, disks that are replaced in turn,
outages of the object store and of DNS, and clients that stay dead. A seed with the focus `moves` has only short delays
and errors, because a client that waits for a timeout does little else.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

import attrs

from tautolog.campaign.swarm.features import Feature, Focus, Mix
from tautolog.core.coordinator.journal import RELOAD_AGAIN_MS
from tautolog.sim.choices import Stream
from tautolog.sim.faults import DNS, FAULTS, Fault
from tautolog.sim.page_cache import PageCache
from tautolog.sim.work import charge_work
from tautolog.sim.world import World

_ENDS: Final = ("kill", "kill", "power-off", "power-off", "stop")
_SILENCES: Final = ("pause", "cut-off")
_LINKS: Final = ("cut", "cut-one-way", "clog", "stall", "reset", "latency", "loss", "slow-link")
_DISK: Final = (
    "fill-disk", "disk-slow", "disk-stall", "write-error", "read-error", "fail-sync", "truncate-error", "remove-error",
    "rename-error", "bit-rot-on-read",
)  # fmt: skip
_CLOCK: Final = ("clock-drift", "clock-forward", "clock-back")


class Moment(NamedTuple):
    """An event, how many of its occurrences a scenario may skip, and the roles besides `@node` that take part in it."""

    event: str
    skips: int = 0
    roles: tuple[str, ...] = ()


_PEER: Final = ("@peer",)
_REPLICAS: Final = ("@follower", "@followers")
_STORAGE: Final = (
    Moment("sync", 8),
    Moment("synced", 8),
    Moment("metadata-sync", 3),
    Moment("segment-rolled", 3),
    Moment("checkpoint", 3),
    Moment("producer-snapshot", 3),
    Moment("metadata-snapshot"),
    Moment("segment-truncated"),
)
_RESTARTS: Final = (Moment("started"), Moment("recovering"), Moment("loading", 1, _REPLICAS), Moment("stopping"))
_QUORUM: Final = (
    Moment("candidate", 1, ("@other", "@others")),
    Moment("vote", 1, ("@peer", "@other")),
    Moment("controller-elected", 0, ("@other", "@others")),
    Moment("controller-active", 0, ("@other", "@others")),
    Moment("metadata-appended", 3, ("@other", "@others")),
    Moment("sent:broker-registration", 0, _PEER),
)
_REPLICATION: Final = (
    Moment("unreplicated", 8, (*_REPLICAS, "@peer")),
    Moment("leader-elected", 2, (*_REPLICAS, "@controller")),
    Moment("leader-followed", 2, ("@peer", "@controller")),
    Moment("isr-grows", 1, ("@peer", "@controller")),
    Moment("isr-shrinks", 0, ("@peer", "@controller")),
    Moment("broker-fenced", 0, ("@peer", "@other")),
    Moment("truncation", 0, ("@leader",)),
)
_CAUSES: Final = {
    "@controller": ("candidate", "vote", "controller-elected", "controller-active"),
    "@leader": ("leader-elected", "leader-followed", "truncation", "segment-truncated", "started", "recovering"),
    "@follower": ("isr-grows", "broker-fenced", "metadata-appended", "metadata-snapshot", "broker-registration"),
    "@coordinator": ("loading", "stopping"),
    "clients": ("join-group", "sync-group", "init-producer-id"),
}
"""The processes whose restart causes an event or a request that does not come by itself."""
_CLASSIC: Final = ("join-group", "sync-group", "offset-commit")
_TRANSACTIONAL: Final = ("init-producer-id", "add-partitions-to-txn", "produce", "end-txn", "write-txn-markers")
_REQUESTS: Final = {
    Feature.CLASSIC_GROUP: _CLASSIC,
    Feature.CONSUMER_GROUP: ("consumer-group-heartbeat", "offset-commit"),
    Feature.MIXED_GROUP: (*_CLASSIC, "consumer-group-heartbeat"),
    Feature.STREAMS_GROUP: ("streams-group-heartbeat", "offset-commit"),
    Feature.SHARE_GROUP: ("share-fetch", "share-acknowledge", "share-group-heartbeat", "write-share-group-state"),
    Feature.TRANSACTIONS: _TRANSACTIONAL,
    Feature.COPYING: (*_TRANSACTIONAL, "txn-offset-commit"),
    Feature.RETENTION: ("delete-records",),
}
_GROUP_RECORD: Final = (Moment("group-record", 4, _REPLICAS),)
_TRANSACTION_RECORD: Final = (Moment("transaction-record", 6, _REPLICAS),)
_OF_FEATURES: Final = {
    Feature.CLASSIC_GROUP: _GROUP_RECORD,
    Feature.CONSUMER_GROUP: _GROUP_RECORD,
    Feature.MIXED_GROUP: _GROUP_RECORD,
    Feature.STREAMS_GROUP: _GROUP_RECORD,
    Feature.SHARE_GROUP: (*_GROUP_RECORD, Moment("share-record", 4, _REPLICAS)),
    Feature.TRANSACTIONS: _TRANSACTION_RECORD,
    Feature.COPYING: _GROUP_RECORD + _TRANSACTION_RECORD,
    Feature.COMPACTION: (Moment("cleaning", 2), Moment("swap", 2), Moment("renamed", 3), Moment("segment-removed", 2)),
    Feature.RETENTION: (Moment("segment-removed", 2),),
    Feature.REASSIGNMENT: (Moment("reassigning", 3, ("@peer", "@leader", "@controller")), Moment("renamed")),
}


COLD_ONE_IN: Final = 4
"""One of this many seeds has reads that are not in the page cache."""


def prepare_world(world: World, brokers: Sequence[str]) -> None:
    """Draw the bandwidth of the links, and the processors and page caches of the brokers. Call it before the brokers start."""
    stream = world.choices.stream("character/speeds")
    world.network.bandwidth = stream.pick([125_000_000, 12_500_000, 1_250_000, 250_000])
    charge_work(world, {name: stream.pick([1000, 1000, 4000, 15_000]) for name in brokers})
    stream = world.choices.stream("character/cold-pages")
    if stream.below(COLD_ONE_IN) == COLD_ONE_IN - 1:
        for name in brokers:
            world.machine(name).disk.system.page_cache = PageCache(
                world.choices.stream(f"disk/{name}/page-cache"),
                cold_percent=stream.pick([10, 40, 80]),
                read_ms=stream.pick([1, 3, 10]),
                has_nowait=stream.pick([True, True, True, False]),
            )


def draw_faults(
    stream: Stream, mix: Mix, brokers: Sequence[str], clients: Sequence[str], *, after_ms: int
) -> list[Fault]:
    """Create the plan for the time with faults, which begins at `after_ms`. The faults are in the order of their times."""
    faults = _Drawing(stream, mix, brokers, clients, after_ms).faults()
    return sorted((one for one in faults if len(set(one.target)) == len(one.target)), key=lambda one: one.at_ms)


def draw_new_disks(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> Iterator[Fault]:
    """Try to replace a disk again and again. An attempt on another broker strikes only when the last one votes and is in sync."""
    timeout, at_ms = mix.timeout_ms, after_ms + 100
    while at_ms < after_ms + mix.seconds * 1000:
        target = stream.pick([*brokers, "@controller"])
        yield Fault(at_ms, "wipe", (target,), stream.between(1, timeout // 4))
        if not stream.below(3):  # with luck, between the two changes of the voters
            kind, victim = stream.pick(["kill", "kill", "pause", "cut-off"]), stream.pick(["@node", "@node", "@other"])
            for_ms, delay_us = stream.between(1, timeout), stream.below(stream.pick([1, 3000, 30_000]))
            yield Fault(at_ms, kind, (victim,), for_ms, on="voters-changed", skip=stream.below(6), delay_us=delay_us)
        at_ms += stream.between(timeout, 4 * timeout)


def draw_bad_disks(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> Iterator[Fault]:
    """In some seeds, a disk is full or stalled for so long that its broker hands its partitions over.

    The broker may also start on that disk.
    """
    timeout = mix.timeout_ms
    if mix.focus is Focus.MOVES or not stream.happens(250_000):
        return
    at_ms, for_ms = after_ms + stream.between(100, mix.seconds * 500), stream.between(2 * timeout, 4 * timeout)
    target = stream.pick([stream.pick(brokers), "@controller", "@leader", "@coordinator", "@brokers"])
    kind = stream.pick(["fill-disk", "fill-disk", "disk-stall"])
    yield Fault(at_ms, kind, (target,), for_ms)
    if not stream.below(3):
        ended, delay_ms = stream.pick([target, "@controller"]), stream.below(for_ms)
        yield Fault(at_ms + delay_ms, stream.pick(["kill", "stop"]), (ended,), stream.between(1, timeout // 2))


def draw_damaged_metadata(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> Iterator[Fault]:
    """A voter loses committed metadata. Often another one has missed these changes, and the controller ends, so that they meet alone."""
    timeout = mix.timeout_ms
    if len(brokers) < 3 or mix.focus is Focus.MOVES or not stream.happens(400_000):
        return
    at_ms = after_ms + stream.between(100, max(100, mix.seconds * 1000 - 4 * timeout))
    behind = stream.pick(brokers)
    damaged = stream.pick([broker for broker in brokers if broker != behind])
    if stream.below(3):
        away_ms = stream.between(timeout, 2 * timeout)
        yield Fault(at_ms, "kill", (behind,), away_ms + stream.below(timeout // 4))
        at_ms += away_ms
        for intact in (broker for broker in brokers if broker not in {behind, damaged}):
            yield Fault(at_ms, "kill", (intact,), stream.between(timeout, 3 * timeout))
    amount = stream.between(*FAULTS["damaged-metadata"].amounts)
    yield Fault(at_ms, "damaged-metadata", (damaged,), stream.between(1, timeout // 4), amount)


def draw_dns_faults(
    stream: Stream, mix: Mix, brokers: Sequence[str], plan: Sequence[Fault], *, after_ms: int
) -> list[Fault]:
    """Lookups are slow or fail. In containers, that often happens to the name of a broker for as long as it is down."""
    timeout = mix.timeout_ms
    if len(brokers) < 2 or mix.focus is Focus.MOVES:
        return []

    def drawn(like: Fault) -> Fault:
        longest_ms = 10 * timeout if like.lasting else stream.pick([timeout // 4, 4 * timeout, 10 * timeout])
        return attrs.evolve(like, kind=stream.pick(DNS), amount=stream.between(1, longest_ms))

    faults = []
    if Feature.LIVENESS in mix and len(brokers) >= 3 and stream.below(3):
        # Only a lasting fault shows a cluster that cannot recover. This one is late, so that it prevents few others.
        at_ms = after_ms + stream.between(mix.seconds * 500, mix.seconds * 900)
        target = stream.pick(brokers)
        faults.append(Fault(at_ms, stream.pick(["kill", "power-off"]), (target,), lasting=True))
    targets = {*brokers, "@node", "@controller"}
    outages = [fault for fault in (*plan, *faults) if fault.kind in _ENDS and fault.target[0] in targets]
    faults += [drawn(outage) for outage in outages if outage.lasting and stream.below(5)]
    if stream.happens(200_000):
        faults += [drawn(outage) for outage in outages if not outage.lasting and stream.below(2)]
        at_ms = after_ms + stream.between(100, mix.seconds * 500)
        target = stream.pick(["@brokers", "@brokers", stream.pick(brokers)])
        faults.append(drawn(Fault(at_ms, "", (target,), stream.between(timeout, 6 * timeout))))
    return faults


Scenario = Callable[[int], Iterator[Fault]]
"""Draws the faults of a scenario that begins at this time."""


class _Drawing:
    """The decisions for one plan."""

    def __init__(self, stream: Stream, mix: Mix, brokers: Sequence[str], clients: Sequence[str], after_ms: int) -> None:
        self._stream = stream
        self._mix = mix
        self._brokers = brokers
        self._clients = clients
        self._timeout_ms = mix.timeout_ms
        self._first_ms, self._last_ms = after_ms + 100, after_ms + mix.seconds * 1000
        self._ends = self._subset(_ENDS)
        self._outages = self._ends + stream.some(_SILENCES, 500_000)
        self._links = self._subset(_LINKS)
        self._disk = self._subset(_DISK, 300_000)
        self._requests = [name for feature, names in _REQUESTS.items() if feature in mix for name in names]
        self._requests = self._requests or ["produce"]
        of_features = [one for feature, moments in _OF_FEATURES.items() if feature in mix for one in moments]
        of_features += [Moment(f"handled:{name}", 3, _PEER) for name in self._requests]
        groups = [_STORAGE, _RESTARTS, of_features, of_features] + [_QUORUM, _REPLICATION] * (len(brokers) > 1)
        focused = {
            Focus.REPLICATION: _REPLICATION,
            Focus.ABSENCES: _REPLICATION,
            Focus.QUORUM: _QUORUM,
            Focus.LOGS: _STORAGE,
            Focus.GROUPS: of_features,
        }
        self._moments = (
            self._subset(groups) + [focused[mix.focus]] * 2 if mix.focus in focused else self._subset(groups)
        )

    def faults(self) -> Iterator[Fault]:
        stream = self._stream
        if self._mix.focus is Focus.MOVES:
            yield from self._short_delays()
            return
        alone: list[Scenario] = [
            *[self._at_a_moment] * 4,
            self._outage,
            self._blackout,
            self._crash_loop,
            self._unsynced_crash,
            self._disk_trouble,
            self._late_request,
            self._client_trouble,
            self._wrong_clock,
        ]
        together: list[Scenario] = [
            self._link_trouble,
            self._rolling_restart,
            self._divergence,
            self._two_failovers,
            self._two_failovers,
            self._flapping,
            self._last_replica,
            self._late_proposal,
            self._split,
            self._changing_voters,
            self._damaged_disk,
            self._damaged_disk,
        ]
        scenarios = self._subset(alone + together * (len(self._brokers) > 1), 350_000)
        focused: dict[Focus, list[Scenario]] = {
            Focus.GROUPS: [self._client_trouble, self._late_request, self._at_a_moment, self._refused_writes],
            Focus.REPLICATION: [
                self._divergence, self._two_failovers, self._flapping, self._last_replica, self._late_proposal, self._split,
            ],
            Focus.QUORUM: [
                self._changing_voters, self._lost_change, self._left_behind, self._divergence, self._flapping, self._split,
            ],
        }  # fmt: skip
        if self._mix.focus in focused and (len(self._brokers) > 1 or self._mix.focus is Focus.GROUPS):
            scenarios += self._subset(focused[self._mix.focus]) * 3
        yield from self._background()
        yield from self._coordinator_trouble()
        if self._mix.focus is Focus.QUORUM and len(self._brokers) > 1:
            yield from stream.pick([self._lost_change, self._left_behind])(
                self._first_ms + stream.below(self._timeout_ms)
            )
        # a group needs a coordinator that runs for a while, and `_coordinator_trouble` has added faults
        count = stream.between(1, 5) if self._mix.focus is Focus.GROUPS else stream.between(3, 9)
        for number in range(count):
            # The last scenario begins early enough for its consequences.
            share_ms = (self._last_ms - self._timeout_ms - self._first_ms) // count
            yield from stream.pick(scenarios)(self._first_ms + number * share_ms + stream.below(max(share_ms, 1)))
        for _ in range(stream.between(1, 2)):  # whatever the scenarios are, some state is restored
            yield from self._outage(self._any_time())
        jumps = (3 if self._mix.focus is Focus.GROUPS else 1) * (Feature.GROUP_EXPIRY in self._mix)
        for _ in range(jumps):  # offsets stay for a minute at least
            yield Fault(self._any_time(), "clock-forward", ("@brokers",), 0, 61_000)
        if Feature.LIVENESS in self._mix:
            yield from self._lasting()

    # the parts of a fault

    def _subset(self, options: Sequence[Any], per_million: int = 500_000) -> list[Any]:
        return self._stream.some(options, per_million) or [self._stream.pick(options)]

    def _any_time(self) -> int:
        return self._stream.between(self._first_ms, self._last_ms)

    def _length_ms(self) -> int:
        """A duration: so short that nobody notices, below the timeouts, near them, or above them."""
        timeout = self._timeout_ms
        ranges = [
            (1, 40),
            (40, timeout // 2),
            (40, timeout // 2),
            (timeout // 2, 3 * timeout // 2),
            (timeout, 4 * timeout),
        ]
        return self._stream.between(*self._stream.pick(ranges))

    def _long_ms(self) -> int:
        return self._stream.between(self._timeout_ms, 4 * self._timeout_ms)

    def _soon_us(self) -> int:
        """A delay within a step, a sync, a message or a few of them. Each order of magnitude is as likely as the others."""
        return self._stream.below(self._stream.pick([1, 1, 300, 3000, 30_000]))

    def _later_us(self) -> int:
        """A delay in which others may react."""
        return 1000 * self._stream.below(self._stream.pick([30, self._timeout_ms // 3, self._timeout_ms]))

    def _fault(self, trigger: Fault, kind: str, *target: str, for_ms: int | None = None, delay_us: int = 0) -> Fault:
        """A fault with the same trigger as `trigger`."""
        stream, timeout = self._stream, self._timeout_ms
        amounts = {
            "latency": (timeout // 20, timeout // 2),
            "disk-slow": (5, timeout // 3),
            "fill-disk": (0, 600),
            "write-error": (1, 4),
            "read-error": (1, 4),
            "stall": (1, 3),
            "slow-link": (2000, 50_000),
            "clock-forward": (1, 20 * timeout),
            "clock-back": (-20 * timeout, -1),
        }.get(kind, FAULTS[kind].amounts)
        if for_ms is None:
            for_ms = self._length_ms() if FAULTS[kind].lasts_ms != (0, 0) else 0
        repairable = kind in {"bit-rot", "bit-rot-on-read", "misdirected-write"}
        amount = stream.between(*amounts)
        return attrs.evolve(
            trigger, kind=kind, target=target, for_ms=for_ms, amount=amount, delay_us=delay_us, repairable=repairable
        )

    def _trigger(self, at_ms: int, moment: Moment | None = None) -> Fault:
        if moment is None:
            return Fault(at_ms, "", ())
        return Fault(at_ms, "", (), on=moment.event, skip=self._stream.between(0, moment.skips))

    def _broker(self) -> str:
        return self._stream.pick([self._stream.pick(self._brokers), "@controller", "@leader", "@coordinator"])

    def _cause(self, trigger: Fault) -> Iterator[Fault]:
        """Restart what makes the event of a trigger happen. Sometimes another scenario has to do that."""
        stream, event = self._stream, trigger.on.rpartition(":")[2]
        for cause, events in _CAUSES.items():
            if event in events and stream.below(4):
                kind = "stop" if event == "stopping" else stream.pick(["kill", *self._ends])
                for target in self._subset(self._clients) if cause == "clients" else [cause]:
                    yield Fault(trigger.at_ms, kind, (target,), stream.between(1, self._timeout_ms // 2))

    # scenarios for any number of brokers

    def _background(self) -> Iterator[Fault]:
        """Slow links and disks for most of the run. They stretch the moments in which a change is half done."""
        stream, trigger = self._stream, self._trigger(self._first_ms)
        length_ms = self._last_ms - self._first_ms
        for pair in stream.some(list(combinations(self._brokers, 2)), stream.pick([0, 0, 400_000, 1_000_000])):
            yield Fault(self._first_ms, "latency", pair, length_ms, stream.between(5, self._timeout_ms // 12))
        for broker in stream.some(self._brokers, stream.pick([0, 0, 500_000])):
            slow = self._fault(trigger, "disk-slow", broker, for_ms=length_ms)
            yield attrs.evolve(slow, amount=stream.between(5, self._timeout_ms // 12))

    def _coordinator_trouble(self) -> Iterator[Fault]:
        """Coordinators have many kinds of writes, and each must be undone or repeated. Only frequent errors meet the rare kinds."""
        stream, timeout = self._stream, self._timeout_ms
        odds = 650_000 if self._mix.focus is Focus.GROUPS else 120_000
        target = ("@coordinator" if len(self._brokers) > 1 else self._brokers[0],)
        if stream.happens(odds):
            at_ms = self._first_ms + stream.below(timeout)
            yield Fault(at_ms, "coordinator-write-error", target, self._last_ms - at_ms, stream.pick([10, 20, 30]))
        if stream.happens(odds):  # for longer than a request to a share coordinator is repeated
            yield Fault(self._any_time(), "coordinator-write-error", target, stream.between(timeout // 3, timeout), 100)
        for _ in range(stream.between(1, 3) * stream.happens(odds)):
            at_ms, which = stream.between(self._first_ms, self._last_ms - RELOAD_AGAIN_MS), stream.pick([0, 0, 0, 1, 2])
            if not stream.below(12):
                yield Fault(at_ms, "read-error", target, timeout // 4, 1)
            yield Fault(at_ms, "reload", target, 0, which)
            if stream.below(2):  # a second load waits until a second after the first, and markers arrive meanwhile
                yield Fault(
                    at_ms, "reload", target, 0, which, delay_us=1000 * (RELOAD_AGAIN_MS - stream.between(50, 250))
                )

    def _at_a_moment(self, at_ms: int) -> Iterator[Fault]:
        """One to three faults around an event."""
        stream = self._stream
        moment = stream.pick(stream.pick(self._moments))
        trigger, roles = self._trigger(at_ms, moment), ("@node", "@node", *moment.roles)
        yield from self._cause(trigger)
        for number in range(stream.pick([1, 1, 2, 3])):
            delay_us = self._later_us() if number and stream.below(2) else self._soon_us()
            layer = stream.below(5)
            if layer < 2 and moment.roles:
                other = stream.pick(moment.roles)
                pair = stream.pick([("@node", other), (other, "@node")])
                yield self._fault(trigger, stream.pick(self._links), *pair, delay_us=delay_us)
            elif layer in {0, 2}:
                yield self._fault(trigger, stream.pick(self._disk), "@node", delay_us=delay_us)
            else:
                yield self._fault(trigger, stream.pick(self._outages), stream.pick(roles), delay_us=delay_us)

    def _outage(self, at_ms: int) -> Iterator[Fault]:
        yield self._fault(self._trigger(at_ms), self._stream.pick(self._outages), self._broker())

    def _blackout(self, at_ms: int) -> Iterator[Fault]:
        """All brokers end at once, so nothing survives in any memory. They return in any order."""
        stream = self._stream
        trigger = self._trigger(at_ms, stream.pick(stream.pick(self._moments)) if stream.below(3) else None)
        kind, delay_us = stream.pick(["power-off", "power-off", "kill"]), self._soon_us()
        for broker in self._brokers:
            yield self._fault(trigger, kind, broker, for_ms=stream.between(1, self._timeout_ms), delay_us=delay_us)

    def _crash_loop(self, at_ms: int) -> Iterator[Fault]:
        """A broker ends, and meets another fault while it recovers."""
        stream = self._stream
        yield self._fault(self._trigger(at_ms), stream.pick(self._ends), self._broker(), for_ms=stream.between(1, 100))
        for skip in range(stream.between(1, 2)):
            trigger = Fault(at_ms, "", (), on=stream.pick(["started", "recovering", "recovering"]), skip=skip)
            kind = stream.pick([*self._ends, "power-off", stream.pick(self._disk)])
            delay_us = stream.pick([self._soon_us(), self._later_us()])
            yield self._fault(trigger, kind, "@node", for_ms=stream.between(1, 200), delay_us=delay_us)

    def _unsynced_crash(self, at_ms: int) -> Iterator[Fault]:
        """Writes pile up behind a stalled disk, and then the power fails, perhaps after a restart of the process."""
        stream = self._stream
        moment = stream.pick(stream.pick(self._moments)) if stream.below(2) else None
        trigger, target = self._trigger(at_ms, moment), self._broker() if moment is None else "@node"
        stall_ms = stream.between(10, self._timeout_ms)
        yield self._fault(trigger, "disk-stall", target, for_ms=stall_ms)
        if not stream.below(3):
            yield self._fault(trigger, "kill", target, for_ms=1, delay_us=stream.below(stall_ms * 500))
        yield self._fault(trigger, "power-off", target, delay_us=stream.between(stall_ms * 500, stall_ms * 1000 - 1))

    def _disk_trouble(self, at_ms: int) -> Iterator[Fault]:
        for kind in self._subset(self._disk):
            yield self._fault(self._trigger(at_ms), kind, self._stream.pick([self._broker(), "@brokers"]))

    def _refused_writes(self, at_ms: int) -> Iterator[Fault]:
        """No coordinator can write for so long that sessions, locks and transactions time out meanwhile."""
        yield Fault(at_ms, "fill-disk", ("@brokers",), self._stream.between(self._timeout_ms, 3 * self._timeout_ms))

    def _late_request(self, at_ms: int) -> Iterator[Fault]:
        """A request or its answer waits on its connection. The sender gives up and goes on, and then the message arrives."""
        stream = self._stream
        trigger = self._trigger(at_ms, Moment(f"sent:{stream.pick(self._requests)}", 3))
        pair = stream.pick([("@peer", "@node"), ("@peer", "@node"), ("@node", "@peer")])
        yield from self._cause(trigger)
        yield attrs.evolve(self._fault(trigger, "stall", *pair, for_ms=self._long_ms()), amount=1)
        if not stream.below(3):
            yield self._fault(trigger, "kill", "@peer", for_ms=stream.between(1, 100), delay_us=self._later_us())

    def _client_trouble(self, at_ms: int) -> Iterator[Fault]:
        stream, trigger = self._stream, self._trigger(at_ms)
        for client in self._subset(self._clients, 300_000):
            kind = stream.pick(["kill", "power-off", "pause", "pause", "cut-off", stream.pick(self._links)])
            pair = stream.pick([(client, self._broker()), (self._broker(), client)])
            target = pair if FAULTS[kind].targets == 2 else (client,)
            for_ms = stream.pick([self._length_ms(), self._long_ms()])
            yield self._fault(trigger, kind, *target, for_ms=for_ms, delay_us=self._later_us())

    def _wrong_clock(self, at_ms: int) -> Iterator[Fault]:
        target = self._stream.pick([self._broker(), self._broker(), self._stream.pick(self._clients)])
        yield self._fault(self._trigger(at_ms), self._stream.pick(_CLOCK), target, for_ms=self._long_ms())

    # scenarios for several brokers

    def _link_trouble(self, at_ms: int) -> Iterator[Fault]:
        stream, trigger = self._stream, self._trigger(at_ms)
        for _ in range(stream.between(1, 3)):
            pair = self._broker(), stream.pick([*self._brokers, "@brokers"])
            yield self._fault(trigger, stream.pick(self._links), *stream.pick([pair, pair[::-1]]))

    def _short_delays(self) -> Iterator[Fault]:
        """A whole plan in which the cluster stays available, because a client that waits for a timeout does little else."""
        stream = self._stream
        for pair in stream.some(list(combinations(self._brokers, 2)), 400_000):
            yield Fault(self._first_ms, "latency", pair, self._last_ms - self._first_ms, stream.between(2, 8))
        for _ in range(stream.between(30, 50)):
            yield from self._short_delay(self._any_time())
        for _ in range(stream.below(3)):
            yield Fault(self._any_time(), "reset", (stream.pick(self._brokers), "@brokers"))
        if stream.below(2):
            at_ms = self._any_time()
            yield Fault(at_ms, "kill", (self._broker(),), stream.between(1, 50))
            if stream.below(3):  # some logs cannot be opened at the first attempt
                yield Fault(at_ms, "log-read-error", ("@node",), self._timeout_ms, stream.pick([1, 1, 3]), on="started")

    def _short_delay(self, at_ms: int) -> Iterator[Fault]:
        """One message between two brokers is late, or meets an error of the disk. No timeout ends, but a leader or a transaction may."""
        stream = self._stream
        event, kind, target = stream.pick(
            [
                *[("unreplicated", "stall", ("@node", "@follower"))] * 3,
                ("handled:add-partitions-to-txn", "stall", ("@node", "@peer")),
                *[("sent:add-partitions-to-txn", "stall", ("@node", "@peer"))] * 2,
                *[("sent:write-txn-markers", "stall", ("@peer", "@node"))] * 4,
                ("sent:write-txn-markers", "write-error", ("@node",)),
                ("handled:end-txn", "write-error", ("@node",)),
                ("sent:produce", "read-error", ("@node",)),
            ]
        )
        trigger = self._trigger(at_ms, Moment(event, 1))
        yield attrs.evolve(self._fault(trigger, kind, *target, for_ms=stream.between(50, 150)), amount=1)

    def _rolling_restart(self, at_ms: int) -> Iterator[Fault]:
        stream = self._stream
        kind, down_ms = stream.pick(["stop", "kill"]), stream.between(1, self._timeout_ms // 3)
        every_ms = down_ms + stream.below(self._timeout_ms // 2)
        for turn, broker in enumerate(self._brokers):
            yield Fault(at_ms + turn * every_ms, kind, (broker,), down_ms)

    def _divergence(self, at_ms: int) -> Iterator[Fault]:
        """A leader or the controller writes what some or all of its followers do not get, and then it is replaced."""
        stream = self._stream
        moment, followers = stream.pick(
            [
                (Moment("unreplicated", 3), ("@follower", "@followers")),
                (Moment("leader-elected", 1), ("@follower", "@followers")),
                (Moment("metadata-appended", 1), ("@other", "@others")),
                (Moment("controller-elected"), ("@other", "@others")),
            ]
        )
        trigger, delay_us = self._trigger(at_ms, moment), self._later_us()
        yield from self._cause(trigger)
        cut_ms = delay_us // 1000 + self._length_ms()
        yield self._fault(trigger, "cut", "@node", stream.pick(followers), for_ms=cut_ms)
        yield self._fault(trigger, stream.pick(self._outages), "@node", delay_us=delay_us)

    def _two_failovers(self, at_ms: int) -> Iterator[Fault]:
        """A leader ends while its followers have different logs. The shorter one leads and ends, too, unseen by the longer one."""
        stream, timeout = self._stream, self._timeout_ms
        trigger = self._trigger(at_ms, Moment("unreplicated", 2))
        first_us = 1000 * stream.between(20, timeout // 4)
        second_us = first_us + 1000 * stream.between(timeout // 3, 3 * timeout // 2)
        unseen_ms = (second_us - first_us) // 1000 + stream.below(timeout)
        yield self._fault(trigger, "cut", "@node", "@follower", for_ms=first_us // 1000 + 1)
        if stream.below(2):
            yield self._fault(trigger, "cut", "@follower", "@other-follower", for_ms=unseen_ms, delay_us=first_us)
        else:
            yield self._fault(trigger, stream.pick(_SILENCES), "@other-follower", for_ms=unseen_ms, delay_us=first_us)
        down_ms = stream.pick([stream.between(1, 50), self._length_ms()])
        yield self._fault(trigger, "kill", "@node", for_ms=down_ms, delay_us=first_us)
        yield self._fault(trigger, "kill", "@follower", for_ms=stream.between(1, timeout // 2), delay_us=second_us)

    def _flapping(self, at_ms: int) -> Iterator[Fault]:
        """Each new leader or controller is lost before it has settled."""
        stream = self._stream
        role, event = stream.pick([("@leader", "leader-elected"), ("@controller", "controller-elected")])
        yield self._fault(self._trigger(at_ms), stream.pick(self._ends), role)
        for skip in range(stream.between(1, 3)):
            trigger = Fault(at_ms, "", (), on=event, skip=skip)
            delay_us = stream.pick([self._soon_us(), self._later_us()])
            yield self._fault(trigger, stream.pick(self._outages), "@node", delay_us=delay_us)

    def _last_replica(self, at_ms: int) -> Iterator[Fault]:
        """The replicas of a partition end one after the other, and return in any order."""
        stream, trigger, delay_ms = self._stream, self._trigger(at_ms), 0
        delays = []
        for _ in range(3):
            delays.append(delay_ms)
            delay_ms += stream.between(20, self._timeout_ms)
        for role, began_ms in zip(("@follower", "@other-follower", "@leader"), delays, strict=True):
            for_ms = delays[-1] - began_ms + self._length_ms()
            yield self._fault(trigger, stream.pick(self._ends), role, for_ms=for_ms, delay_us=1000 * began_ms)

    def _late_proposal(self, at_ms: int) -> Iterator[Fault]:
        """A follower returns, and is lost again while the proposal to add it to the ISR, or the answer to that proposal, is on its way."""
        stream = self._stream
        yield self._fault(self._trigger(at_ms), stream.pick(self._ends), "@follower", for_ms=stream.between(1, 200))
        trigger = self._trigger(at_ms, Moment("isr-grows", 1))
        pair = stream.pick([("@node", "@controller"), ("@controller", "@node")])
        yield self._fault(trigger, stream.pick(["stall", "clog"]), *pair, for_ms=self._long_ms() // 2)
        if stream.below(3):
            yield self._fault(trigger, "cut", "@node", "@peer", for_ms=self._long_ms())
        if stream.below(3):
            for_ms = stream.pick([stream.between(1, 100), self._length_ms()])
            yield self._fault(trigger, stream.pick(self._ends), "@peer", for_ms=for_ms, delay_us=self._soon_us())

    def _split(self, at_ms: int) -> Iterator[Fault]:
        """The brokers form two sides, and the clients reach both. A broker that is on neither side reaches both, too."""
        stream, for_ms = self._stream, self._long_ms()
        if stream.below(2):
            yield Fault(at_ms, "cut", (self._broker(), "@brokers"), for_ms)
            return
        sides = {broker: stream.pick([-1, -1, 1, 1, 0]) for broker in self._brokers}
        for one, other in combinations(self._brokers, 2):
            if sides[one] * sides[other] < 0:
                yield Fault(at_ms, "cut", (one, other), for_ms)

    def _changing_voters(self, at_ms: int) -> Iterator[Fault]:
        """Voters are removed and added, while the controller may be cut off or just elected."""
        stream = self._stream
        elected = stream.below(2)
        trigger = self._trigger(at_ms, Moment("controller-elected") if elected else None)
        controller = "@node" if elected else "@controller"
        if elected:
            yield self._fault(self._trigger(at_ms), stream.pick(self._outages), "@controller")
        if stream.below(3):
            others = stream.pick(["@brokers", stream.pick(self._brokers)])
            yield self._fault(trigger, "cut", controller, others, for_ms=self._long_ms(), delay_us=self._soon_us())
        for voter in self._subset([controller, *self._brokers], 400_000):
            yield self._fault(trigger, "remove-voter", voter, delay_us=self._soon_us())
            yield self._fault(trigger, "add-voter", voter, delay_us=1000 * self._length_ms())

    def _lost_change(self, at_ms: int) -> Iterator[Fault]:
        """The controller appends a change of the voters, and ends before it has sent the change.

        The controller returns when another node may lead.
        """
        stream, trigger = self._stream, self._trigger(at_ms)
        voter, changes = stream.pick(["@controller", *self._brokers]), ["remove-voter", "add-voter"]
        lost_us = stream.pick([0, 0, 1000 * stream.between(50, self._timeout_ms // 2)])
        for change, delay_us in zip(changes, [0, lost_us or 1000 * self._long_ms()], strict=True):
            yield self._fault(trigger, change, voter, delay_us=delay_us)
        for_ms = stream.between(self._timeout_ms // 8, self._timeout_ms)
        yield self._fault(trigger, "kill", "@controller", for_ms=for_ms, delay_us=lost_us + 1)

    def _left_behind(self, at_ms: int) -> Iterator[Fault]:
        """A broker keeps its memory while it misses many changes of the metadata. It may then need a snapshot."""
        stream = self._stream
        trigger = self._trigger(at_ms, Moment("metadata-appended", 1))
        for_ms = stream.between(2 * self._timeout_ms, 4 * self._timeout_ms)
        yield self._fault(trigger, stream.pick(_SILENCES), stream.pick(["@other", "@other", "@node"]), for_ms=for_ms)

    def _damaged_disk(self, at_ms: int) -> Iterator[Fault]:
        """A broker returns with damaged logs or with an empty disk. An operator replaces the voter that it was."""
        stream = self._stream
        moment = stream.pick([None, None, Moment("unreplicated", 3), Moment("metadata-appended", 2), Moment("vote")])
        trigger = self._trigger(at_ms, moment)
        target = self._broker() if moment is None else stream.pick(["@node", "@other"])
        kind, for_ms = stream.pick(["wipe", "wipe", "bit-rot", "misdirected-write"]), self._length_ms() + 1
        delay_us = self._soon_us()
        if kind != "wipe":
            yield self._fault(trigger, "power-off", target, for_ms=for_ms, delay_us=delay_us)
            yield self._fault(trigger, kind, target, for_ms=0, delay_us=delay_us + 1)
            return
        yield self._fault(trigger, "wipe", target, for_ms=for_ms, delay_us=delay_us)
        if stream.below(3):  # an election, before the operator has noticed
            yield Fault(at_ms, "kill", ("@controller",), stream.between(1, 100), on="started", delay_us=self._soon_us())
        for change in ("remove-voter", "add-voter"):
            for_ms += self._long_ms() // 2
            yield self._fault(trigger, change, target, delay_us=1000 * for_ms)

    # faults without an end

    def _lasting(self) -> Iterator[Fault]:
        """Clients and one broker that never return, often in the middle of their work."""
        stream = self._stream
        for client in stream.some(self._clients, 300_000):
            yield Fault(self._any_time(), stream.pick(["kill", "power-off"]), (client,), lasting=True)
        if stream.below(2):
            trigger = self._trigger(self._any_time(), Moment(f"handled:{stream.pick(self._requests)}", 2))
            yield attrs.evolve(trigger, kind=stream.pick(["kill", "power-off"]), target=("@peer",), lasting=True)
        if len(self._brokers) >= 3 and stream.below(3):
            moment = stream.pick(stream.pick(self._moments)) if stream.below(2) else None
            trigger, broker = self._trigger(self._any_time(), moment), self._broker() if moment is None else "@node"
            kind = stream.pick(["kill", "power-off", "cut-off"])
            yield attrs.evolve(trigger, kind=kind, target=(broker,), lasting=True)
