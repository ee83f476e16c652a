"""Creates the random plan of faults for a run, and carries it out.

Each seed first chooses *which* kinds of faults it has, then their number, and then each fault. So some runs have only resets, and
others have all kinds of faults (Groce et al., Swarm Testing, 2012). The plan is complete before the run begins.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import attrs

from tautolog.campaign.profiles import Profile
from tautolog.history.recorder import Recorder
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Stream
from tautolog.sim.faults import FAULTS, Fault, apply
from tautolog.sim.process import State
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.triggers import Triggers
from tautolog.sim.world import World

_CLIENTS: Final = "client-"
_BEFORE_A_BLACKOUT: Final = ("", "", "", "sync", "synced", "transaction-record", "group-record", "group-record")
_ONE_WAY: Final = {"cut-requests": True, "cut-answers": False}


def kinds_of(profile: Profile, fsync: Fsync) -> tuple[str, ...]:
    """The kinds of faults for a profile. Without `--fsync always`, only `draw_blackouts` adds those that lose unsynced data."""
    return profile.faults + (profile.durable_faults if fsync is Fsync.ALWAYS else ())


def draw_plan(
    stream: Stream, profile: Profile, fsync: Fsync, brokers: Sequence[str], clients: Sequence[str], *, after_ms: int
) -> list[Fault]:
    """Create the plan for the safety phase, which begins at `after_ms`. The faults are in the order of their times."""
    kinds = kinds_of(profile, fsync)
    enabled = [kind for kind in kinds if stream.happens(500_000)]
    count = stream.between(0, profile.most_faults) if enabled else 0
    chosen = [stream.pick(enabled) for _ in range(count)] + list(profile.certain)
    span_ms = profile.seconds * 1000
    plan = []
    for kind in chosen:
        at_ms = after_ms + stream.between(span_ms // 20, span_ms)
        if kind == "rolling-restart":
            plan += _rolling_restart(stream, at_ms, brokers)
        else:
            plan.append(draw_fault(stream, kind, at_ms, brokers, clients))
    return sorted(plan, key=lambda fault: (fault.at_ms, fault.kind, fault.target))


def draw_blackouts(stream: Stream, brokers: Sequence[str], seconds: int, *, after_ms: int) -> Iterator[Fault]:
    """Cut the power of all brokers or of one, up to three times. Clients need time between the cuts, or there is nothing to lose."""
    count = stream.between(1, 3)
    share_ms = seconds * 800 // count
    for turn in range(count):
        at_ms = after_ms + turn * share_ms + stream.between(share_ms // 2, share_ms)
        event = stream.pick(_BEFORE_A_BLACKOUT)
        trigger = Fault(at_ms, "", (), on=event, skip=stream.below(4) if event else 0)
        delay_us = stream.below(stream.pick([1, 300, 3000, 30_000]))
        victims = brokers if stream.below(5) else [stream.pick(brokers)]
        if not stream.below(4):  # the next process finds records that nobody has synced, and may build on them
            for broker in victims:
                yield attrs.evolve(trigger, kind="kill", target=(broker,), for_ms=1, delay_us=delay_us)
            delay_us += 1000 * stream.between(2, stream.pick([50, 1500]))
        spread_us = stream.pick([1, 1, 1, 20_000])
        for broker in victims:
            for_ms, own_us = stream.between(1, 400), delay_us + stream.below(spread_us)
            yield attrs.evolve(trigger, kind="power-off", target=(broker,), for_ms=for_ms, delay_us=own_us)


def _rolling_restart(stream: Stream, at_ms: int, brokers: Sequence[str]) -> list[Fault]:
    """Stop and start one broker after the other."""
    down_ms, pause_ms = stream.between(50, 1500), stream.between(0, 2000)
    return [
        Fault(at_ms + turn * (down_ms + pause_ms), "stop", (broker,), down_ms) for turn, broker in enumerate(brokers)
    ]


def draw_fault(stream: Stream, kind: str, at_ms: int, brokers: Sequence[str], clients: Sequence[str]) -> Fault:
    """Choose the target, the duration and the amount of a fault. `kind` is one of those of a profile."""
    name: str = kind
    broker, client = stream.pick(brokers), stream.pick(clients)
    target: tuple[str, ...] = (broker,)
    if len(brokers) > 1 and not kind.startswith(_CLIENTS) and stream.happens(500_000):
        client = stream.pick([other for other in brokers if other != broker])  # links between brokers fail, too
    if kind.startswith(_CLIENTS):
        name, target = kind.removeprefix(_CLIENTS), (client,)
    elif kind in _ONE_WAY:
        name, target = "cut-one-way", (client, broker) if _ONE_WAY[kind] else (broker, client)
    elif FAULTS[kind].targets == 2:
        target = (client, broker) if stream.happens(500_000) else (broker, client)
    elif FAULTS[kind].layer == "clock":
        target = (stream.pick([broker, client]),)
    least, most = FAULTS[name].amounts
    shortest, longest = FAULTS[name].lasts_ms
    return Fault(at_ms, name, target, stream.between(shortest, longest), stream.between(least, most))


class Nemesis:
    """Carries out a plan, and records each fault in the history.

    `allows(fault)` is asked when a fault is about to begin, with its machines and its time. A fault that it refuses is left out.
    """

    def __init__(
        self, world: World, recorder: Recorder, plan: Sequence[Fault], allows: Callable[[Fault], bool] | None = None
    ) -> None:
        self.world = world
        self.recorder = recorder
        self.plan = list(plan)
        self.struck: list[Fault] = []
        """The faults that have begun, each with its real time and its machines."""
        self._allows = allows
        self._ends: list[tuple[Fault, Callable[[], None]]] = []
        self._triggers = Triggers(world, self.plan, self._begin)

    @property
    def due(self) -> list[Fault]:
        """The entries of the plan whose time has come. They are enough to repeat the run until now."""
        return self._triggers.due

    @property
    def gone(self) -> set[str]:
        """The machines that stay dead or cut off. Of a link that stays cut, this is the first machine."""
        return {fault.target[0] for fault, _ in self._ends if fault.lasting}

    def _begin(self, fault: Fault) -> None:
        if self._allows is not None and not self._allows(fault):
            return
        self.struck.append(fault)
        value = fault.as_json()
        del value["at_ms"], value["kind"]
        self.recorder.note("nemesis", fault.kind, value)
        self.inject(fault)

    def inject(self, fault: Fault) -> None:
        """Begin a fault, which need not be in the plan. `heal` ends it, so that it restarts no client that the last phase has stopped."""
        self._ends.append((fault, apply(self.world, fault)))

    def heal(self, *, lasting: bool = False) -> None:
        """End the faults, and begin no more: every broker runs, and all links and disks work. Clients that stay dead do not return.

        With `lasting`, all lasting faults stay.
        """
        self.recorder.note("nemesis", "heal", {"gone": sorted(self.gone)} if lasting else None)
        self._triggers.disarm()
        ends, self._ends = self._ends, []
        for fault, end in ends:
            is_broker = isinstance(self.world.processes.get(fault.target[0]), ServerProcess)
            if fault.lasting and (lasting or (FAULTS[fault.kind].layer == "process" and not is_broker)):
                self._ends.append((fault, end))
            else:
                end()
        network = self.world.network
        for link in network.links():
            network.heal(link.source, link.target)
            if link.clogged_until_ns > self.world.now_ns:
                network.unblock(link.source, link.target)
            link.loss_ppm = link.bytes_per_second = 0
        for process in self.world.processes.values():
            process.resume()
            if process.state is State.DOWN and not process.stays_down:
                process.start()
