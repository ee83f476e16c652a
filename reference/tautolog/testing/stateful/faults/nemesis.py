"""The faults of one run: those that are active, those that wait for their moment, and the messages that are held."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from math import inf
from typing import Final, NamedTuple

from tautolog.core.runtime.node import Request
from tautolog.testing.stateful.background.clock import BackgroundClock
from tautolog.testing.stateful.brokers.transport import BROKERS, Part
from tautolog.testing.stateful.clients.admin import ClusterAdmin
from tautolog.testing.stateful.clients.base import REQUEST_MS, HeldRequest, Surroundings
from tautolog.testing.stateful.faults.aiming import Aim, Aiming
from tautolog.testing.stateful.model.faults import DOWN
from tautolog.testing.stateful.results import CallResult

_OUT_OF_THE_QUORUM: Final = DOWN | {"pause", "fill-disk"}


class AcceptedLoss(NamedTuple):
    """These faults may cost records of these topics. None means all."""

    topics: Collection[str] | None
    faults: Collection[str] | None


class Nemesis:
    """Injects and ends faults. `active` has the faults of each broker, and is shared with the admin client."""

    def __init__(
        self, around: Surroundings, admin: ClusterAdmin, clock: BackgroundClock, active: dict[int, list[str]]
    ) -> None:
        self.active = active
        self.accepted_losses: list[AcceptedLoss] = []
        self.record: list[tuple[str, str]] = []
        """Each fault and each hold that has begun, with the name of its broker or client."""
        self.due: list[Callable[[], None]] = []
        """The injections whose moment has come. They wait until no broker and no client is in the middle of a step."""
        self._around, self._transport, self._admin, self._clock = around, around.transport, admin, clock
        self._aiming = Aiming(around, admin)
        self._ends_ms: dict[int, float] = {}
        self._pending: list[tuple[CallResult, Callable[[], None]]] = []
        """The result of each hold and each aimed fault, and the function that ends or disarms it."""

    def _now_ms(self) -> int:
        return self._transport.now_ns() // 1_000_000

    @property
    def next_end_ms(self) -> float:
        return min(self._ends_ms.values(), default=inf)

    def catch_up(self) -> None:
        """Inject and end the faults whose time has come."""
        while self.due:
            self.due.pop(0)()
        self._repair([broker for broker, end_ms in self._ends_ms.items() if end_ms <= self._now_ms()])

    def inject(self, fault: str, brokers: Sequence[int], for_ms: int | None, overlap_ms: int | None) -> None:
        """Begin a fault. If no majority is left without one, the timed faults of the other brokers end within `overlap_ms`."""
        for broker in brokers:
            self._begin(fault, broker, for_ms)
        if brokers and overlap_ms is not None and 2 * len(self.active) >= len(self._admin.brokers):
            for other, end_ms in self._ends_ms.items():
                if other not in brokers and end_ms < inf:
                    self._ends_ms[other] = min(end_ms, self._now_ms() + overlap_ms)

    def _begin(self, fault: str, broker: int, for_ms: int | None) -> None:
        """All faults of a broker end together, with the last one."""
        self._unsettle(fault, broker)
        faults = self.active.setdefault(broker, [])
        if fault not in faults:
            faults.append(fault)
            self.note(fault, f"broker-{broker}")
            self._transport.strike(fault, broker)
        end_ms = inf if for_ms is None else self._now_ms() + for_ms
        self._ends_ms[broker] = max(self._ends_ms.get(broker, 0), end_ms)

    def note(self, fault: str, target: str) -> None:
        """Count a fault, and add it to the history."""
        self._around.counts["faults"] += 1
        self.record.append((fault, target))
        self._around.history.note("nemesis", fault, {"target": [target]})

    def _unsettle(self, fault: str, broker: int | None = None) -> None:
        self._admin.timeout_ms = REQUEST_MS
        self._around.model.faults.began(fault, broker)
        self.excuse_losses()

    def excuse_losses(self) -> None:
        """Tell the model which topics may lose records now."""
        records, unhealed = self._around.model.records, self._around.model.faults.unhealed
        for topics, faults in self.accepted_losses:
            if causes := [fault for fault in unhealed if faults is None or fault in faults]:
                in_order = causes == ["power-off"] and self._transport.syncs_in_order
                for topic in records.topic_names() if topics is None else topics:
                    records.may_lose(topic, in_order=in_order)

    def aim(self, fault: str, aim: Aim, for_ms: int | None, overlap_ms: int | None) -> CallResult:
        """Inject a fault at its moment, into the brokers that have a role then. The result gets their node ids."""
        result = CallResult()

        def inject(find_brokers: Callable[[], Sequence[int]]) -> None:
            brokers = tuple(find_brokers())
            self.inject(fault, brokers, for_ms, overlap_ms)
            result.status, result.value = "ok" if brokers else "refused", brokers or None
            result.error = "" if brokers else f"no broker has the role {aim.role}"

        self._pending.append((result, self._aiming.arm(aim, lambda find: self.due.append(partial(inject, find)))))
        return result

    def hold(self, api: int, part: Part, client: str | None, for_ms: int | None, *, is_step: bool = True) -> CallResult:
        """Hold the next such message. The result gets the name of its client."""
        result, caught = CallResult(), list[HeldRequest]()

        def held(name: str, request: Request | None) -> None:
            result.status, result.value = "ok", name
            self.note(f"hold-{part}", name)
            if client == BROKERS:
                self._unsettle("hold")
            if for_ms is not None:
                self._clock.after(for_ms, release)
            if for_ms is not None and part == "request":
                token = None if request is None else request.token
                caught.append(HeldRequest(self._now_ms(), name, api, for_ms, is_step, token))
                self._around.held_requests.extend(caught)

        def release() -> None:
            if caught:
                request, begun = caught.pop(), self._around.model.transactions.begun
                own = (known for known in reversed(begun) if known.client == request.client)
                request.delivered_ms, request.arrived_in = self._now_ms(), next((known.number for known in own), None)
            deliver()

        deliver = self._transport.hold(api, part, client, held)
        self._pending.append((result, release))
        return result

    def release(self) -> None:
        """Deliver the held messages, and disarm the holds and faults whose moment has not come."""
        pending, self._pending = self._pending, []
        self.due.clear()
        for result, release in pending:
            release()
            if result.status == "unknown":
                result.status, result.error = "refused", "its moment did not come"

    def end_all(self) -> None:
        """End all faults."""
        self.release()
        self._repair(list(self.active))

    def healed(self) -> None:
        """The cluster is whole again."""
        self._around.model.healed()
        self._admin.timeout_ms = 15 * REQUEST_MS

    def _repair(self, brokers: Sequence[int]) -> None:
        if not brokers:
            return
        absent = [other for other, faults in self.active.items() if _OUT_OF_THE_QUORUM & {*faults}]
        if self._transport.starts_need_majority and 2 * len({*absent} - {*brokers}) >= len(self._admin.brokers):
            brokers = sorted({*brokers, *absent})
        self._around.history.note("nemesis", "heal", {"target": [f"broker-{broker}" for broker in brokers]})
        for broker in brokers:
            self._ends_ms.pop(broker, None)  # the broker has no end if the function that stops it has raised
            self._around.model.faults.ended(broker)
        self._transport.repair({broker: self.active.pop(broker) for broker in brokers})
