"""No operator without a mistake: after outages alone, a partition gets a leader even if one machine never returns.

It needs a majority of the voters, and a replica that has lost nothing and was in sync or eligible when the last leader ended. The rule
holds for each `min.insync.replicas`. The order in which the controller notices the ends does not count, because no user can choose it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from tautolog.core.metadata.records import PartitionChangeRecord
from tautolog.invariants.hook_names import no_hook
from tautolog.invariants.observer import Node, Observer, Replica, Rule
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import CheckFailed, Guarantee


class Leaders(Rule):
    """Follows the leaders of each partition, and the replicas without which they could go on."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._last: dict[TopicIdPartition, tuple[int, Replica]] = {}
        """The last leader that has worked, with its epoch."""
        self._left: defaultdict[TopicIdPartition, dict[int, set[int]]] = defaultdict(dict)
        """The replicas that the controller has taken out, each with those that stayed in sync and have not run since."""
        self._proposed = False

    def watch(self, node: Node) -> None:
        """Observe the decisions of this controller. A replica that starts again may have gone on without those that have left."""
        for left in self._left.values():
            for stayed in left.values():
                if node.node_id in stayed:
                    stayed.clear()
        probes.CONTROLLER_WRITE.around(node.broker.controller, partial(self._write, node))
        probes.PARTITIONS_ALTER.around(node.broker.partitions, self._alter)

    def _alter(self, alter: Callable[..., Any], body: Any) -> Any:
        self._proposed = True
        answer = alter(body)
        self._proposed = False
        return answer

    def _write(self, node: Node, write: Callable[..., Any], records: Any, *values: Any) -> Any:
        for record in records:
            if isinstance(record, PartitionChangeRecord) and record.isr:
                key, image = (record.topic_id, record.partition_id), node.broker.controller.image
                state = image.by_id[record.topic_id].partitions[record.partition_id]
                eligible = state.elr if record.eligible_leader_replicas is None else record.eligible_leader_replicas
                goes_on = self._proposed or any(self._runs(one) for one in record.isr)
                for one in {*state.isr, *state.elr} - {*record.isr, *eligible}:
                    self._left[key][one] = set() if goes_on else {*record.isr}
                for one in {*record.isr} - {*state.isr}:
                    self._left[key].pop(one, None)
        return write(records, *values)

    def _runs(self, node_id: int) -> bool:
        return node_id in self.observer.nodes and self.observer.nodes[node_id].is_alive

    def leading(self, replica: Replica) -> None:
        key = replica.partition.topic_id, replica.partition.index
        if key not in self._last or replica.leader_epoch >= self._last[key][0]:
            self._last[key] = replica.leader_epoch, replica

    @no_hook
    def without_leader(self) -> Iterator[CheckFailed]:
        """The partitions that must have a leader now, and have none."""
        for key, (epoch, last) in self._last.items():
            place, view = (last.committed.topic, key[1]), last.partition
            found = (node.replicas.get(place) for node in self.observer.nodes.values() if self._runs(node.node_id))
            back = [one for one in found if one is not None and one.committed is last.committed]
            if view.leader_epoch != epoch or any(one.partition.leads for one in back):
                continue  # a leader that has heard of its successor was not the last one to be in sync
            state, newest = last.node.broker.image.partition(*place), last.at(last.high_watermark - 1)
            for one in back:
                node_id = one.node.node_id
                was_complete = state is not None and node_id in {*view.isr, *state.elr} & {*state.isr, *state.elr}
                is_complete = one.end >= last.high_watermark and (newest is None or one.has(newest))
                if was_complete and is_complete and self._left[key].get(node_id, True):
                    text = f"{one.name} gets no leader, although broker {node_id} was in sync or eligible, and has all records"
                    yield CheckFailed(node_id, text, Guarantee.NO_OPERATOR)
