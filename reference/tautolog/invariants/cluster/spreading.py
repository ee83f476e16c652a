"""The moves that the controller starts by itself respect operators, cordons, racks and their limit.

* No such move changes a partition that an operator has assigned, or adds a replica to a broker from which an operator has since moved one.
* None begins while the feature is off or another move runs, and only a few begin together.
* A new replica is on a live broker without a cordon, it is throttled, and its partition is in no fewer racks than before.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from tautolog.core.metadata import displaced
from tautolog.core.metadata.cordons import is_cordoned
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.records import PartitionRecord
from tautolog.invariants.observer import Node, Observer, Rule
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee


class _Assignment(NamedTuple):
    """An accepted request of an operator, and the end of the metadata log after it."""

    node: Node
    epoch: int
    end_offset: int
    partition: tuple[bytes, int]
    left: set[int]
    existing: set[tuple[bytes, int]]
    """The partitions of that moment."""


class OwnMoves(Rule):
    """Looks at each reassignment of the controller."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._created: set[tuple[bytes, int]] = set()
        """The partitions that an operator has created with their replicas. The controller may place later ones of the same topic."""
        self._open: list[_Assignment] = []
        self._committed: list[_Assignment] = []

    def watch(self, node: Node) -> None:
        """Observe who chooses replicas."""
        probes.CONTROLLER_TOPIC_RECORDS.around(node.broker.controller, self._create)
        probes.PARTITIONS_REASSIGN.around(node.broker.partitions, partial(self._reassign, node))

    def look(self, node: Node) -> None:
        """A later controller may lack an assignment that was not committed."""
        quorum = node.broker.quorum
        for one in [one for one in self._open if one.node is node]:
            if one.epoch != quorum.epoch or one.end_offset <= quorum.high_watermark:
                self._open.remove(one)
                self._committed += [one] * (one.epoch == quorum.epoch)

    def _create(self, create: Callable[[Any], Any], topic: Any) -> Any:
        records = create(topic)
        if topic.assignments:
            partitions = (record for record in records if isinstance(record, PartitionRecord))
            self._created.update((record.topic_id, record.partition_id) for record in partitions)
        return records

    def _reassign(self, node: Node, reassign: Callable[..., Any], targets: Any, **options: Any) -> Any:
        controller, before = node.broker.controller, {}
        for topic, index in targets:
            state = topic.partitions[index]
            before[topic, index] = [one for one in state.replicas if one not in state.adding]
        if not options.get("by_operator", True):
            self._check(node, targets, before)
            return reassign(targets, **options)
        refusals = reassign(targets, **options)
        topics = controller.image.topics.values()
        existing = {(topic.topic_id, index) for topic in topics for index in range(len(topic.partitions))}
        for (topic, index), target in targets.items():
            if refusals[topic, index] is None:
                left = set(before[topic, index]).difference(target or before[topic, index])
                epoch, end_offset = controller.quorum.epoch, controller.next_offset
                self._open.append(_Assignment(node, epoch, end_offset, (topic.topic_id, index), left, existing))
        return refusals

    def _check(self, node: Node, targets: Any, before: dict[tuple[Topic, int], list[int]]) -> None:
        broker = node.broker
        image, epoch = broker.controller.image, broker.quorum.epoch
        assignments = self._committed + [one for one in self._open if one.node is node and one.epoch == epoch]
        copies = 0
        for (topic, index), target in targets.items():
            key, old = (topic.topic_id, index), before[topic, index]
            new = [one for one in target or () if one not in old]
            copies += len(new)
            drained = {left for one in assignments if key in one.existing for left in one.left}
            racks = [len({image.brokers[one].rack for one in replicas}) for replicas in (old, target) if new]
            wrong = {
                "an operator has assigned it": key in self._created or any(key == one.partition for one in assignments),
                "an operator has moved replicas away from its new broker": drained.intersection(new),
                "this is switched off": target and not broker.config.get_bool(displaced.ENABLE),
                "another move runs": target and any(broker.partitions.reassigning()),
                "too many moves begin": copies > broker.config.get_int(displaced.MAX_MOVES),
                "its new broker is away or cordoned": any(
                    not image.brokers[one].active or is_cordoned(image, one) for one in new
                ),
                "the move has no throttle": new and key not in displaced.moves(image),
                "it loses a rack": new and racks[1] < racks[0],
            }
            for reason in (reason for reason, holds in wrong.items() if holds):
                text = f"the controller moves {topic.name}-{index} from {old} to {target or old}, although {reason}"
                node.fail(text, Guarantee.ADMIN_CHANGES)
