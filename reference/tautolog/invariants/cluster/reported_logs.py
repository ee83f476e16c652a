"""What the replicas have reported to a controller, so that `controller` can check its elections by the logs."""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.core.controller.by_logs import TIMEOUT
from tautolog.core.metadata import data_version
from tautolog.core.metadata.doubts import SINCE_VERSION
from tautolog.core.metadata.image import PartitionImage, Topic
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.observer import Node
from tautolog.protocol.messages.report_logs import ReportedLog, ReportLogsRequest


def needs_reports(node: Node, state: PartitionImage) -> bool:
    """Whether the metadata alone must not give this partition a leader from outside the ISR."""
    compares = state.doubts.disputed or Protection.ELECT_BY_LOGS not in node.broker.without
    possible = not data_version.older_than(node.broker.controller.image, SINCE_VERSION)
    return possible and ((compares and len(state.replicas) > 1) or bool(state.doubts.lost))


def _once_complete(state: PartitionImage) -> set[int]:
    return {*state.isr, *state.elr, *state.doubts.crashed, *state.last_known_elr}


class ReportedLogs:
    """The last report of each replica to each controller, and when the first one of that leader epoch has come."""

    def __init__(self) -> None:
        self._logs: dict[tuple[int, int, bytes, int, int], ReportedLog] = {}
        self._first_ms: dict[tuple[int, bytes, int, int], int] = {}

    def note(self, node: Node, body: ReportLogsRequest) -> Iterator[tuple[Topic, int]]:
        """Remember a request, and yield the partitions that it names."""
        epoch, image = node.broker.quorum.epoch, node.broker.controller.image
        for log in body.logs:
            topic = image.by_id.get(log.topic_id)
            if topic is not None and log.leader_epoch == topic.partitions[log.partition_index].leader_epoch:
                where = log.topic_id, log.partition_index, log.leader_epoch
                self._logs[epoch, body.broker_epoch, *where] = log
                self._first_ms.setdefault((epoch, *where), node.now_ms)
                yield topic, log.partition_index

    def _of(self, node: Node, topic: Topic, index: int, state: PartitionImage) -> dict[int, ReportedLog | None]:
        """The live replicas, each with its report."""
        brokers, where = node.broker.controller.image.brokers, (topic.topic_id, index, state.leader_epoch)
        live = [brokers[one] for one in state.replicas if one in brokers and brokers[one].active]
        return {one.node_id: self._logs.get((node.broker.quorum.epoch, one.epoch, *where)) for one in live}

    def must_have_leader(self, node: Node, topic: Topic, index: int, *, unclean: bool) -> bool:
        """Whether a partition without a leader has nothing to wait for."""
        state = topic.partitions[index]
        live = self._of(node, topic, index, state)
        usable = {
            one: log
            for one, log in live.items()
            if log is not None
            and ((log.end_offset and state.replicas[1:]) or not (state.doubts.has_lost(one) or one in state.adding))
        }
        if state.leader != NO_LEADER or not usable:
            return False
        old = {*state.replicas}.difference(state.adding).union(_once_complete(state))
        if len(old) == 1 and state.doubts.has_lost(min(old)) and not (unclean and usable.keys() - old):
            return False  # an only replica has lost its log, and a move does not end that wait
        if not state.doubts.disputed and any(log.was_in_sync and one in state.elr for one, log in usable.items()):
            return True
        unclean = unclean and not all(map(state.doubts.has_lost, usable))
        return None not in live.values() and (unclean or len(live) == len(state.replicas))

    def wrong_election(self, node: Node, topic: Topic, index: int, old: PartitionImage, *, unclean: bool) -> str | None:
        """Why the new leader of a partition without one must not lead, or None."""
        new = topic.partitions[index]
        logs = {one: log for one, log in self._of(node, topic, index, old).items() if log is not None}
        if new.leader not in logs:
            return "a replica is elected that has not reported its log"
        own = logs[new.leader]
        if not own.end_offset and old.doubts.has_lost(new.leader):
            return "a replica is elected that has lost its log"
        if own.was_in_sync and new.leader in old.elr and not old.doubts.disputed:
            return None
        if [one.leader_epoch for one in new.doubts.elections[-1:]] != [new.leader_epoch]:
            return "the metadata does not say that the election was not provably clean"
        if any(log.epochs == own.epochs and log.end_offset > own.end_offset for log in logs.values()):
            return "another replica has the same log with more records"
        if len(logs) < len(old.replicas) and all(map(old.doubts.has_lost, logs)):
            return "a replica is elected that has lost records, although another one is away"
        if unclean or len(logs) == len(old.replicas) or old.doubts.disputed:
            return None
        config, epoch = node.broker.config, node.broker.quorum.epoch
        waited_ms = node.now_ms - self._first_ms[epoch, topic.topic_id, index, old.leader_epoch]
        if waited_ms < min(config.get_int(TIMEOUT), config.get_int("broker.session.timeout.ms")):
            return "the election does not wait for the replicas that are away"
        trusted = {one for one in _once_complete(old) if not old.doubts.has_lost(one)}
        if trusted - set(logs) and not trusted & set(old.elr) & set(logs):
            early = waited_ms < config.get_int(TIMEOUT) or not trusted & set(logs)
            return "the election does not wait for a replica that should be complete" if early else None
        return None
