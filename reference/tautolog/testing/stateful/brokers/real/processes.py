"""The faults that need access to a broker: commands of the fixtures, or the functions of an `ExternalKafka`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any, Final, TypeAlias

from tautolog.testing.fixtures.brokers import Kafka
from tautolog.testing.stateful.brokers.targets import ExternalKafka

Action: TypeAlias = Callable[[], object]
_OF_FIXTURES: Final[dict[str, tuple[Any, ...]]] = {
    "kill": ("kill",),
    "pause": ("pause",),
    "cut-off": ("cut_off",),
    "slow-down": ("slow_down", 0.2),
    "fill-disk": ("fill_disk",),
}
"""The command of each fault of `Kafka`, and its arguments."""


class FixtureProcesses:
    """The brokers of the fixtures."""

    faults: Collection[str] = tuple(_OF_FIXTURES)

    def __init__(self, kafka: Kafka) -> None:
        self._kafka = kafka

    def inject(self, fault: str, broker: int) -> None:
        command, *arguments = _OF_FIXTURES[fault]
        self._kafka.carry_out(command, [broker], *arguments)

    def repairs(self, faults: Mapping[int, Collection[str]]) -> list[Action]:
        """The actions that end these faults. They must run at the same time, because each broker may wait for the others."""
        return [partial(self._repair, faults)]

    def _repair(self, faults: Mapping[int, Collection[str]]) -> None:
        self._kafka.carry_out("resume", list(faults))
        if ended := [broker for broker, kinds in faults.items() if "kill" in kinds or "fill-disk" in kinds]:
            self._kafka.carry_out("restart", ended)


class ExternalProcesses:
    """Calls the user's functions in an order that makes sense: a stopped broker is not paused, and a paused one is not stopped."""

    def __init__(self, kafka: ExternalKafka) -> None:
        pairs = {"stop": (kafka.stop, kafka.start), "pause": (kafka.pause, kafka.resume)}
        self._begin = {fault: begin for fault, (begin, _) in pairs.items() if begin is not None}
        self._end = {fault: end for fault, (_, end) in pairs.items() if end is not None}
        self._states: dict[int, str] = {}
        self.faults: Collection[str] = tuple(self._begin)

    def inject(self, fault: str, broker: int) -> None:
        if self._states.get(broker) not in {fault, "stop"}:
            self._repair(broker)
            self._states[broker] = fault
            self._begin[fault](broker)

    def repairs(self, faults: Mapping[int, Collection[str]]) -> list[Action]:
        """See `FixtureProcesses`."""
        return [partial(self._repair, broker) for broker in faults]

    def _repair(self, broker: int) -> None:
        if broker in self._states:
            self._end[self._states.pop(broker)](broker)


def processes_of(target: Kafka | ExternalKafka) -> FixtureProcesses | ExternalProcesses:
    """The processes of a target, for one run."""
    return FixtureProcesses(target) if isinstance(target, Kafka) else ExternalProcesses(target)
