"""Keeps the replicas of each topic on the brokers that they had in a saved run.

Saved steps name node ids. With another placement, a step that has isolated a follower could isolate the leader, and
then a correct broker may lose a record with `acks=1`. So a try varies only the timing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

from tautolog.core.broker import Broker
from tautolog.core.controller import creation
from tautolog.core.metadata.records import PartitionRecord
from tautolog.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic
from tautolog.sim import probes

Assignment: TypeAlias = Sequence[Sequence[int]]
"""The replicas of each partition of a topic, beginning with its preferred leader."""


def with_assignment(topic: CreatableTopic, assignment: Assignment) -> CreatableTopic:
    """The request for the same topic on these brokers."""
    parts = [CreatableReplicaAssignment(index, list(replicas)) for index, replicas in enumerate(assignment)]
    return CreatableTopic(topic.name, -1, -1, parts, topic.configs)


class Placement:
    """The `assignments` of one run, and those that were `saved`. A name has one for each creation of its topic."""

    def __init__(self, saved: Mapping[str, Sequence[Assignment]]) -> None:
        self.assignments: dict[str, list[Assignment]] = {}
        self._saved = saved

    def wanted(self, name: str, partitions: int, replicas: int) -> Assignment:
        """The saved assignment for the next topic of this name. It is empty if there is none of this size."""
        for saved in self._saved.get(name, ())[len(self.assignments.get(name, ())) :]:
            if len(saved) == partitions and all(len(nodes) == replicas for nodes in saved):
                return saved
        return ()

    def created(self, name: str, assignment: Assignment) -> None:
        """Note where the brokers have placed a topic."""
        self.assignments.setdefault(name, []).append([list(replicas) for replicas in assignment])

    def attach(self, broker: Broker) -> None:
        """Follow a simulated controller, which also places the logs of the coordinators.

        It first makes its own choice, so that a replay draws the same random numbers as the saved run.
        """

        def topic_records(choose: Callable[..., Any], topic: CreatableTopic) -> Any:
            if not isinstance(records := choose(topic), list):
                return records
            chosen, controller = _assignment_in(records), broker.controller
            if (saved := self.wanted(topic.name, len(chosen), len(chosen[0]))) and saved != chosen:
                pinned, topic_id = with_assignment(topic, saved), records[0].topic_id
                others = creation.topic_records(controller.image, controller.config, pinned, topic_id, broker.chance)
                records = others if isinstance(others, list) else records  # a refusal, if all these brokers are down
            self.created(topic.name, _assignment_in(records))
            return records

        probes.CONTROLLER_TOPIC_RECORDS.around(broker.controller, topic_records)


def _assignment_in(records: Sequence[object]) -> Assignment:
    return [list(record.replicas) for record in records if isinstance(record, PartitionRecord)]
