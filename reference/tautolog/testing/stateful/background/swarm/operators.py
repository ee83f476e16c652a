"""What operators do to busy topics. Each request names partitions of the workload, and none sets a throttle.

A request without a result may take effect at any later time, so only an acknowledged one is checked.
"""

from __future__ import annotations

from typing import Any, ClassVar, Final

from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.metadata import MetadataResponsePartition
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name
from tautolog.sim import requests
from tautolog.sim.clients.consumer import EARLIEST
from tautolog.sim.clients.scripts import Script
from tautolog.testing.stateful.background.swarm.feature import ScriptedFeature
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.clients.admin import result_of
from tautolog.testing.stateful.clients.base import REQUEST_MS, BackgroundCall
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.model.violations import Violation
from tautolog.testing.stateful.results import CallResult

_TIMEOUT_MS: Final = REQUEST_MS // 2
"""For the broker, so that it responds before the client gives up."""


class _Operator(ScriptedFeature):
    def _change(self, what: str, body: Message, path: str, broker: int | None = None) -> Script[CallResult]:
        """Send a request, by default to the controller, and note it for the report. `path` leads to the results in its response."""
        call = CallResult()
        self._session.around.background_calls.append(
            BackgroundCall(self._session.now_ms(), f"{self._client_name} {what}", call)
        )
        if broker is None:
            broker = (
                self._controller if self._controller in self._session.admin.brokers else self._session.admin.any_broker
            )
        response = yield from self._ask(broker, body)
        parts: list[Any] = [response] if response else []
        for name in path.split(".") if response and not getattr(response, "error_code", 0) else ():
            parts = [inner for part in parts for inner in getattr(part, name)]
        result = result_of(min(parts, key=lambda part: bool(part.error_code), default=None))
        call.status, call.error = result.status, result.error
        self.uses += result.ok
        self._partitions = {}
        return CallResult(result.status, parts[0] if parts else None, result.error)

    def _settled(self) -> dict[TopicPartition, MetadataResponsePartition]:
        """The partitions in the healed cluster, without those that were deleted or have had an accepted loss."""
        admin = self._session.admin
        return {
            (name, partition.partition_index): partition
            for name, topic in (admin.topics(admin.any_broker, self._style.partitions) or {}).items()
            for partition in topic.partitions
            if not self._model.records.reuses_offsets(name)
        }


class AddedPartitions(_Operator):
    """The topics get more partitions. The end of a run requires that they exist, take records, and that each group reads them."""

    name = "added partitions"
    needs: ClassVar = {keys.CREATE_PARTITIONS: 0}
    aims = (("controller", "CreatePartitions"),)
    rounds_between = 25
    _MOST: Final = 3

    def consumer_started(self, consumer: RecordedConsumer) -> None:
        consumer.node.max_age_ms = 2000

    def _act(self) -> Script[None]:
        session, topic = self._session, self._chance.pick(self._background.places)[0]
        if sum(session.partitions[name] - first for name, first in self._style.partitions.items()) >= self._MOST:
            return
        count = session.partitions[topic] = session.partitions[topic] + 1
        body = requests.create_partitions(self._name_prefix + topic, count, timeout_ms=_TIMEOUT_MS)
        result = yield from self._change(f"lets {topic} have {count} partitions", body, "results")
        if result.ok:
            session.created[topic] = count
            places = self._background.places
            places += [(topic, index) for index in range(count) if (topic, index) not in places]
        elif result.status == "refused":
            session.partitions[topic] -= 1


class Reassignments(_Operator):
    """Partitions move, change their number of replicas and their preferred leader. Some moves are replaced or cancelled on their way."""

    name = "reassignments"
    needs: ClassVar = {keys.ALTER_PARTITION_REASSIGNMENTS: 0}
    aims = (("leader", "AlterPartitionReassignments"), ("controller", "AlterPartitionReassignments"))
    rounds_between = 8

    def _begin(self) -> None:
        self._targets: dict[TopicPartition, list[int]] = {}
        self._in_doubt: set[TopicPartition] = set()
        self._replicas = 0

    def _act(self) -> Script[None]:
        place, state = self._any_partition()
        self._replicas = self._replicas or len(state.replica_nodes)
        yield from self._move(place, self._some_brokers())
        if self._one_in(3):
            yield self._chance.pick((0, 5, 50, 500))
            yield from self._move(place, None if self._one_in(2) else self._some_brokers())

    def _some_brokers(self) -> list[int]:
        """Enough for `min.insync.replicas`, and no fewer than two if the topic has had them."""
        brokers = list(self._session.admin.brokers)
        fewest = max(min(2, self._replicas), int(self._style.topic_config.get("min.insync.replicas", 1)))
        count = min(len(brokers), self._chance.between(fewest, max(fewest, self._replicas, 3)))
        return [brokers.pop(self._chance.below(len(brokers))) for _ in range(count)]

    def _move(self, place: TopicPartition, replicas: list[int] | None) -> Script[None]:
        body = requests.reassign(self._name_prefix + place[0], place[1], replicas, timeout_ms=_TIMEOUT_MS)
        what = f"moves {key_of(place)} to {replicas}" if replicas else f"cancels the move of {key_of(place)}"
        result = yield from self._change(what, body, "responses.partitions")
        if result.status == "unknown":
            self._in_doubt.add(place)
        elif result.ok:
            self._targets[place] = replicas or []

    def pending(self) -> Violation | None:
        for place, state in self._settled().items():
            if (target := self._targets.get(place)) and place not in self._in_doubt:
                if state.replica_nodes != target:
                    text = f"{self._client_name} has moved {key_of(place)} to {target}, but its replicas are {state.replica_nodes}"
                    return Violation("unfinished-move", text, place)
                self._model.violations.tested("unfinished-move", "moves")
                del self._targets[place]
        return None


class PreferredElections(_Operator):
    """Leaders change without a fault. In the healed cluster, an election must give each partition its preferred leader."""

    name = "preferred elections"
    needs: ClassVar = {keys.ELECT_LEADERS: 0}
    aims = (("leader", "ElectLeaders"),)
    rounds_between = 5

    def _act(self) -> Script[None]:
        if (yield from self._refresh()) and (places := _displaced(self._partitions)):
            yield from self._elect(places)

    def _elect(self, places: list[TopicPartition]) -> Script[None]:
        topics = [
            TopicPartitions(self._name_prefix + topic, indexes) for topic, indexes in by_topic_name(places).items()
        ]
        what = f"elects the preferred leaders of {', '.join(map(key_of, places))}"
        body = ElectLeadersRequest(0, topics, _TIMEOUT_MS)
        result = yield from self._change(what, body, "replica_election_results.partition_result")
        self._model.violations.tested("wrong-leader", "elections", result.ok)

    def pending(self) -> Violation | None:
        partitions = self._settled()
        if not (places := _displaced(partitions)) or self.is_refused:
            return None
        self._run_script(self._elect(places))
        state = partitions[places[0]]
        text = f"after ElectLeaders, {key_of(places[0])} has the leader {state.leader_id} and the replicas {state.replica_nodes}"
        return Violation("wrong-leader", text, places[0])


def _displaced(partitions: dict[TopicPartition, MetadataResponsePartition]) -> list[TopicPartition]:
    return [place for place, state in partitions.items() if state.replica_nodes[:1] not in ([], [state.leader_id])]


class DeleteRecords(_Operator):
    """The start of a partition moves to any offset, also into a batch or an open transaction. The model keeps all later records.

    The start must stay there if all replicas were in sync. Apache Kafka stores it only once a minute, so on real brokers a fault ends this.
    """

    name = "delete records"
    needs: ClassVar = {keys.DELETE_RECORDS: 0}
    aims = (("receiver", "DeleteRecords"), ("followers", "DeleteRecords"))
    rounds_between = 12

    def _begin(self) -> None:
        self._starts: dict[TopicPartition, tuple[int, int]] = {}
        """The offset of each deletion that must last, and the moment of its request."""
        self._unfinished: dict[TopicPartition, str] = {}
        """The error of each partition whose last deletion has failed. It must succeed in the healed cluster."""
        if "delete" not in self._style.topic_config.get("cleanup.policy", "delete"):
            self._configure({"cleanup.policy": "compact,delete"})

    def _act(self) -> Script[None]:
        place, state = self._any_partition()
        start, end = self._model.records.deleted_below(place), self._model.records.known_end(place)
        if start < end:
            yield from self._delete(place, state, self._chance.between(start + 1, end))

    def _delete(self, place: TopicPartition, state: MetadataResponsePartition, offset: int) -> Script[None]:
        asked, before = self._model.moment(), self._model.records.deletes_below(place, offset)
        body = requests.delete_records(self._name_prefix + place[0], offset, place[1], timeout_ms=_TIMEOUT_MS)
        what = f"deletes the records of {key_of(place)} below offset {offset}"
        result = yield from self._change(what, body, "topics.partitions", state.leader_id)
        # A leader also responds with an error if it is deposed while it waits for its followers.
        if self.is_refused:
            self._model.records.deletion_refused(place, before)
        self._unfinished[place] = result.error
        if not result.ok:
            return
        if result.value.low_watermark < offset:
            text = f"{self._client_name} {what}, and gets a success with the low watermark {result.value.low_watermark}"
            self._violated("undeleted-record", text, place)
        if (yield from self._refresh(state.leader_id)):
            now = self._partitions[place]
            if now.leader_epoch == state.leader_epoch and len(now.isr_nodes) == len(now.replica_nodes):
                self._starts[place] = offset, asked

    def pending(self) -> Violation | None:
        for place, state in self._settled().items():
            if (error := self._unfinished.get(place)) and not self.is_refused:
                offset = self._model.records.deleted_below(place)
                self._run_script(self._delete(place, state, offset))
                text = f"DeleteRecords of {self._client_name} for {key_of(place)} below offset {offset} still ends with {error}"
                return Violation("undeleted-record", text, place)
            offset, asked = self._starts.get(place, (0, 0))
            if offset and (not self._session.transport.is_real or self._model.faults.none_since(asked)):
                start = self._session.admin.end_offset(state.leader_id, place, EARLIEST)
                if start is None or start < offset:
                    text = f"{self._client_name} has deleted {key_of(place)} below offset {offset}, but it begins at {start}"
                    return Violation("undeleted-record", text, place)
                self._model.violations.tested("undeleted-record", "starts after a deletion")
        return None
