"""The drill of the failovers: two brokers take turns as leaders, while the link between them holds all messages.

Both stay in sync for the controller. So their logs differ by several epochs, a retry meets its uncommitted first copy, a new leader does
not know what is committed, and the answer to a fetch arrives some epochs late. The coordinators move in the same way, and a marker
reaches a broker that does not know its partition. The rules in `invariants` check each step.
"""

from __future__ import annotations

from typing import Any, Final

from support.drills.expecting import fail
from support.drills.operated.busy import BusyTransactors
from support.drills.operated.cluster import TOPIC, OperatedCluster
from tautolog.campaign.swarm.operators.bad_members import BadMembers
from tautolog.campaign.swarm.operators.operator import UNCERTAIN, error_of
from tautolog.campaign.swarm.operators.sharers import Sharers
from tautolog.campaign.swarm.operators.zombies import Zombies
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import CONTROLLER_ID
from tautolog.sim.guarantees import Guarantee

_VARIANTS: Final[tuple[tuple[type[Zombies], int], ...]] = ((BusyTransactors, 12), (Sharers, 30), (BadMembers, 30))
"""Each operator with its number of steps."""
_HELD_MS: Final = 300
"""It is shorter than all timeouts between nodes."""
_LATEST: Final = -1


class FailoverDrill(OperatedCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        # The counts have no common factor, so the two choices change with each turn, and still meet in all ways.
        turn = stream.below(2 * len(_VARIANTS))
        self._kind, self._steps = _VARIANTS[turn % len(_VARIANTS)]
        super().__init__(stream, 2, {}, synced=turn % 2 == 0)
        self._held_until_ms: dict[tuple[int, int], int] = {}
        self._producer_id = 1 << 40

    def delay_ms(self, source: int, target: int) -> int:
        """A held link delivers its messages when its time is over."""
        return max(self._held_until_ms.get((source, target), 0) - self.now_ms, 0) + super().delay_ms(source, target)

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        stream = self.stream
        self.start()
        self.create(TOPIC, [[1, 2], [2, 1]], {"flush.messages": stream.between(1, 2)})
        self._write(2)
        for _ in range(2):
            self.wait(self.unsettled)
            self._diverge()
        operator = self._kind(self.under_test, stream)
        for step in range(self._steps):
            self.play(operator.step())
            self.run(stream.pick([0, 5, 30]))
            journals = [name for name in self.image.topics if name.startswith("__")]
            if step % 10 == 9 and journals:
                self._change_leader(stream.pick(journals))
        self.wait(self.unsettled)
        if self._kind is BusyTransactors:
            self._mark_unknown_partition()
        self.loads.finish(self.running)

    def received(self) -> None:
        """The drill of the coordinators compares the loads, at a lower cost."""

    def _hold(self, *links: tuple[int, int]) -> None:
        self._held_until_ms = dict.fromkeys(links, self.now_ms + _HELD_MS)

    def _decide(self, body: Message) -> None:
        self.forward(self.processes[CONTROLLER_ID], body)

    def _change_leader(self, topic: str) -> None:
        leader = self.leader(topic, 0)
        self._decide(requests.reassign(topic, 0, sorted(self.brokers, key=lambda one: one == leader)))
        self._decide(ElectLeadersRequest(0, [TopicPartitions(topic, [0])]))
        self.run(40)

    def _diverge(self) -> None:
        self._hold((1, 2), (2, 1))
        for term in range(self.stream.pick([2, 2, 3])):
            self._write(self.stream.between(1, 3 - term))
            self._change_leader(TOPIC)
            for level in (0, 1):
                self._tell_leader(requests.list_offsets(TOPIC, _LATEST, isolation_level=level), 7)
        self._write(self.stream.below(2))
        self.run(_HELD_MS)

    def _write(self, batches: int) -> None:
        """A new producer sends each of its batches twice."""
        self._producer_id += 1
        for sequence in list(range(batches)) * 2:
            batch = build(
                [(b"key", b"value")],
                timestamp=self.instant().wall_ms,
                producer_id=self._producer_id,
                producer_epoch=0,
                base_sequence=sequence,
            )
            self._tell_leader(requests.produce(TOPIC, batch), 9)
        self.run(5)

    def _tell_leader(self, body: Message, version: int) -> None:
        self.send(self.leader(TOPIC, 0), body, version, lambda _answer: None, peer=self.connect())

    def _mark_unknown_partition(self) -> None:
        """The leader of a new partition gets the metadata later than the marker, and must get the marker again."""
        name, coordinator = "late", self.leader(TRANSACTIONS_TOPIC, 0)
        (other,) = set(self.brokers) - {coordinator}
        begun = self._insist(coordinator, InitProducerIdRequest(name, 60_000))
        identity = name, begun.producer_id, begun.producer_epoch
        self._hold((CONTROLLER_ID, other))
        self._insist(coordinator, requests.place_topic(name, [[other]]))
        self._insist(coordinator, AddPartitionsToTxnRequest([], *identity, [AddPartitionsToTxnTopic(name, [0])]))
        self._insist(coordinator, EndTxnRequest(*identity, committed=self.stream.below(2) == 0))
        missing = ["a partition of an ended transaction has no marker"]
        self.wait(lambda: [] if any(one.log_end_offset for one in self.replicas(name)) else missing, 5000)

    def _insist(self, broker: int, body: Message) -> Any:
        """A coordinator that has just moved may still load its log."""
        for _ in range(20):
            answer = self.ask(broker, body, 3)
            if answer is None or error_of(answer) not in UNCERTAIN:
                break
            self.run(100)
        if answer is None or error_of(answer):
            fail(f"a healthy cluster answers {body} with {answer}", Guarantee.NO_FATAL_ERRORS)
        return answer
