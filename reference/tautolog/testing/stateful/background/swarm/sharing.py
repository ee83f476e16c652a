"""A share group (KIP-932) reads the input topic. Each record is delivered, and none again after its acknowledgement."""

from __future__ import annotations

from collections import defaultdict
from typing import ClassVar, Final, NamedTuple

from tautolog.core.runtime.ports import Instant
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients import share_consumer
from tautolog.sim.clients.link import Destination
from tautolog.sim.clients.share_consumer import Acquired, RequestEnded, ShareConsumer
from tautolog.testing.stateful.background.base import INPUT, PREFIX
from tautolog.testing.stateful.background.swarm.feature import Equipment, Feature, FeatureClient
from tautolog.testing.stateful.brokers.features import Features
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.clients.base import RecordedClient
from tautolog.testing.stateful.clients.consumers import content_read
from tautolog.testing.stateful.model.violations import Violation

GROUP: Final = PREFIX + "sharers"
_MOST_RECORDS: Final = 500
_DELIVERY_LIMIT: Final = 5
"""The default of `group.share.delivery.count.limit`. A broker archives a record after so many deliveries, also lost ones."""


class _Acknowledgement(NamedTuple):
    moment: int
    member: str
    former_leaders: frozenset[Destination]
    """These may deliver the record again, because a leader acquires records without asking whether it is deposed."""


class ShareGroups(Feature):
    """Two members accept, reject and release records, and are killed now and then.

    A share group begins at the end of a partition unless its config says otherwise, so only the records after the first delivered one count.
    """

    name = "share groups"
    needs: ClassVar = {
        keys.FIND_COORDINATOR: 4,
        keys.METADATA: 10,
        keys.SHARE_GROUP_HEARTBEAT: 1,
        keys.SHARE_FETCH: 2,
        keys.SHARE_ACKNOWLEDGE: 2,
    }
    aims = (("receiver", "ShareFetch"), ("receiver", "WriteShareGroupState"))

    @classmethod
    def missing(cls, offer: Features) -> str:
        return super().missing(offer) or ("share.version=1" if offer.is_switched_off("share.version") else "")

    def _begin(self) -> None:
        self._members: dict[str, RecordedClient] = {}
        self._held: dict[str, list[Acquired]] = {}
        self._began: dict[str, dict[object, int]] = {}
        """For each member and broker, the moment at which its open request began."""
        self._delivered: dict[TopicPartition, set[int]] = defaultdict(set)
        self._acknowledged: dict[tuple[TopicPartition, int], _Acknowledgement] = {}
        """By partition and offset."""
        self._leaders: dict[TopicPartition, frozenset[Destination]] = defaultdict(frozenset)
        """The brokers that have delivered records of each partition."""
        self._lost_fetches: list[int] = []
        """The moments at which fetches have ended without a response."""

    def start(self, equip: Equipment) -> None:  # noqa: ARG002  # the other features are not about share consumers
        self._session.other_groups.append(GROUP)
        for number in (1, 2):
            self._start_member(f"{PREFIX}sharer-{number}")

    def _start_member(self, name: str) -> None:
        if name in self._members:
            self._members[name].kill()
            self._lost_fetches += [self._model.moment()] * bool(self._began[name])
        options = {"group_id": self._name_prefix + GROUP, "topic": self._name_prefix + INPUT}
        member = self._members[name] = FeatureClient(
            self._session.around,
            self.name,
            name,
            ShareConsumer,
            max_records=self._chance.pick((_MOST_RECORDS, _MOST_RECORDS, 3)),
            **options,
        )
        self._held[name], self._began[name] = [], {}
        member.host.on_step = lambda _: self._look(member)

    def work(self) -> None:
        for name, member in self._members.items():
            if self.is_refused:
                member.kill()
            elif self._chance.below(1000) < self._style.churn_percent:
                self._start_member(name)
            elif self._one_in(2):
                member.host.act(self._poll, member, (*[AcknowledgeType.ACCEPT] * 6, *_OTHER_ANSWERS))

    def stop(self) -> None:
        for member in self._members.values():
            member.host.act(member.node.leave)

    def _poll(self, now: Instant, member: RecordedClient, answers: tuple[AcknowledgeType, ...]) -> None:
        held, self._held[member.name] = self._held[member.name], []
        for acquired in held:
            member.node.answer(acquired, self._chance.pick(answers))
        member.node.poll(now)

    def _look(self, member: RecordedClient) -> None:
        for event in member.node.take():
            if isinstance(event, share_consumer.Sent):
                self._began[member.name][event.broker] = self._model.moment()
            else:
                self._ended(member.name, event, self._began[member.name].pop(event.sent.broker))

    def _ended(self, name: str, ended: RequestEnded, began: int) -> None:
        self._lost_fetches += [self._model.moment()] * (ended.outcome == "info" and bool(ended.sent.partitions))
        for index, answers in ended.sent.answers.items():
            for offset, answer in answers.items() if ended.answered.get(index) == "ok" else ():
                if answer is not AcknowledgeType.RELEASE:
                    former = self._leaders[INPUT, index] - {ended.sent.broker}
                    self._acknowledged.setdefault(
                        ((INPUT, index), offset), _Acknowledgement(self._model.moment(), name, former)
                    )
        self._held[name] += ended.records
        for consumed, _, broker in ended.records:
            place, content = (INPUT, consumed.partition), content_read(consumed)._replace(timestamp_ms=None)
            record = content.record(place, consumed.offset)
            self._model.records.polled(record, content, consumed.offset, committed_only=False)
            self._delivered[place].add(consumed.offset)
            self.uses += 1
            self._leaders[place] |= {broker}
            self._model.violations.tested("redelivered-record", "deliveries")
            earlier = self._acknowledged.get((place, consumed.offset))
            if earlier is not None and earlier.moment < began and broker not in earlier.former_leaders:
                text = (
                    f"a ShareFetch of {name} got record {record.number} at offset {consumed.offset} of {key_of(place)}"
                )
                self._violated("redelivered-record", f"{text}, after {earlier.member} had acknowledged it", place)

    def pending(self) -> Violation | None:
        records = self._model.records
        owed = [
            sent
            for place, offsets in self._delivered.items()
            for sent in records.durable(place, min(offsets), records.known_end(place))
            if not records.reuses_offsets(INPUT)
        ]
        for sent in owed:
            if sent.offset not in self._delivered[sent.place] and not records.may_be_removed(sent):
                if sum(moment > sent.moment for moment in self._lost_fetches) >= _DELIVERY_LIMIT:
                    continue
                for member in self._members.values():
                    member.node.max_records = _MOST_RECORDS  # otherwise a backlog might outlast the wait
                    member.host.act(self._poll, member, (AcknowledgeType.ACCEPT,))
                text = f"record {sent.number} at offset {sent.offset} of {key_of(sent.place)} was not delivered to group {GROUP}"
                return Violation("undelivered-record", text, sent.place, sent.number, records.if_missing(sent))
        self._model.violations.tested("undelivered-record", "records", len(owed))
        return None


_OTHER_ANSWERS: Final = (AcknowledgeType.RELEASE, AcknowledgeType.REJECT)
