"""Chooses the faults of a simulated test at random, from its seed, or repeats the faults of a plan."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.sim.faults import FAULTS, Fault, apply
from tautolog.sim.scheduler import MILLISECOND, SECOND
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.triggers import Triggers
from tautolog.sim.world import World
from tautolog.testing.simulation.runtime.threads import EFFECT_SECONDS, SimThread, current_thread
from tautolog.testing.simulation.runtime.unsupported import place_of

DEFAULT: Final = (
    "kill", "power-off", "stop", "pause", "cut-off", "cut", "latency", "loss", "reset", "clock-drift", "disk-slow",
)  # fmt: skip
"""The kinds of faults that a correct application survives. `tautolog.sim.faults` describes them."""
MOST_AIMED_KILLS: Final = 3
KILLED: Final = "is killed"
"""The start of the line that says at which effect a kill has fallen."""


class Injector:
    """Strikes hosts with faults. `struck` has each fault with its time and its target, so that a plan can repeat it.

    Each seed first draws which kinds of faults it has (Groce et al., Swarm Testing, 2012). A fault draws its target when it begins,
    because a test can add hosts at any time.

    A kill at a random time seldom falls between two commits. So most seeds also aim some kills at the effects of programs.
    """

    def __init__(
        self, world: World, kinds: Sequence[str], seconds: float, most: int, plan: Sequence[Fault] | None
    ) -> None:
        self.struck: list[Fault] = []
        self.ends_ms = 0
        """The time at which the last fault has ended."""
        self._world = world
        self._kinds = kinds
        self._span_ms = int(seconds * 1000)
        self._most = most
        self._plan = plan
        self._stream = world.choices.stream("faults")
        self._has_begun = False
        self._aims = world.choices.stream("faults/effects")
        self._aimed: list[tuple[int, int]] = []
        """For each aimed kill, the time from which it waits, and the number of effects that it lets pass."""
        self._last_effects: dict[str, tuple[int, str, SimThread]] = {}

    def begin(self) -> None:
        """Schedule the faults. Only the first call has an effect."""
        if self._has_begun:
            return
        self._has_begun = True
        at = self._world.scheduler.at
        if self._plan is not None:
            self.ends_ms = max((fault.at_ms + fault.for_ms for fault in self._plan), default=0)
            Triggers(self._world, self._plan, self._strike_if_possible)
        elif self._kinds and self._span_ms:
            now_ms = self._world.now_ns // MILLISECOND
            self.ends_ms = now_ms + self._span_ms
            enabled = [kind for kind in self._kinds if self._stream.happens(400_000)]
            enabled = enabled or [self._stream.pick(self._kinds)]
            count = self._stream.between(1, self._most)
            times = sorted(now_ms + 1 + self._stream.below(self._span_ms) for _ in range(count))
            for at_ms in times:
                at(at_ms * MILLISECOND, self._draw, (at_ms, self._stream.pick(enabled)))
            if "kill" in self._kinds and self._aims.happens(700_000):
                for _ in range(min(self._aims.between(1, MOST_AIMED_KILLS), self._most - count)):
                    from_ms = now_ms + self._aims.pick([0, self._aims.below(self._span_ms)])
                    self._aimed.append((from_ms, self._aims.below(1 << self._aims.between(2, 7))))
                self._aimed.sort()

    def at_effect(self, host: str, text: str) -> None:
        """A thread of this host waits before or after an effect."""
        self._last_effects[host] = self._world.now_ns, text, current_thread()
        at_ms = self._world.now_ms + 1
        if self._aimed and self._aimed[0][0] <= at_ms < self.ends_ms:
            from_ms, passing = self._aimed.pop(0)
            if passing:
                self._aimed.insert(0, (from_ms, passing - 1))
            else:
                lasts_ms = min(self._aims.between(*FAULTS["kill"].lasts_ms), self.ends_ms - at_ms)
                self._world.scheduler.at(at_ms * MILLISECOND, self._strike, Fault(at_ms, "kill", (host,), lasts_ms))

    def _draw(self, when: tuple[int, str]) -> None:
        at_ms, name = when
        kind = FAULTS[name]
        target = self._target(name)
        if target is not None:
            lasts_ms = min(self._stream.between(*kind.lasts_ms), self.ends_ms - at_ms)
            self._strike(Fault(at_ms, name, target, lasts_ms, self._stream.between(*kind.amounts)))

    def _target(self, kind: str) -> tuple[str, ...] | None:
        """Choose a host. The users' programs are chosen as often as all brokers together."""
        observers = self._world.observers
        processes = [one for one in self._world.processes.values() if one.host not in observers]
        brokers = [one.host for one in processes if isinstance(one, ServerProcess)]
        programs = [one.host for one in processes if not isinstance(one, ServerProcess)]
        if FAULTS[kind].layer in {"disk", "directory", "store"}:
            programs = []
        groups = [group for group in (brokers, programs) if group]
        if not groups:
            return None
        first = self._stream.pick(self._stream.pick(groups))
        if FAULTS[kind].targets == 1:
            return (first,)
        others = [one.host for one in processes if one.host != first]
        return (first, self._stream.pick(others)) if others else None

    def _strike_if_possible(self, fault: Fault) -> None:
        """With another seed or changed code, the host of a plan's fault may not run a program yet."""
        hosts = {process.host for process in self._world.processes.values()}
        if hosts.issuperset(fault.target):
            self._strike(fault)

    def _strike(self, fault: Fault) -> None:
        self.struck.append(fault)
        if fault.kind == "kill" and fault.target[0] in self._last_effects:
            at_ns, text, thread = self._last_effects.pop(fault.target[0])
            if self._world.now_ns - at_ns < EFFECT_SECONDS * SECOND:
                self._world.on_report(fault.target[0], "warning", f"{KILLED} {text}, in {place_of(thread.frame)[0]}")
        apply(self._world, fault)
