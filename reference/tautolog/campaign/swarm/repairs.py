"""The feature `damage`: old batches change on the disks, and each must be repaired in the end if another replica has a good copy."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tautolog.campaign.swarm.features import Feature, Mix
from tautolog.core.log.log import Log
from tautolog.core.partition.partition import Partition
from tautolog.sim.choices import Stream
from tautolog.sim.disk import Spoiled
from tautolog.sim.faults import FAULTS, Fault
from tautolog.sim.server_process import ServerProcess

KIND = "damaged-segment"


def draw_damage(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> list[Fault]:
    """Draw the faults. Sometimes the same choice hits two brokers, which often damages the same batch on both."""
    faults = []
    for _ in range(stream.between(2, 8) if Feature.DAMAGE in mix else 0):
        at_ms = after_ms + stream.between(mix.seconds * 300, mix.seconds * 1000)
        amount = stream.between(*FAULTS[KIND].amounts)
        targets = dict.fromkeys(stream.pick(brokers) for _ in range(stream.pick([1, 1, 1, 2])))
        faults += [Fault(at_ms, KIND, (broker,), 0, amount) for broker in targets]
    return faults


def unrepaired(brokers: Sequence[ServerProcess]) -> list[str]:
    """The damage that clients could still meet, and the damage that a broker still reports."""
    waiting = [
        f"{process.name} does not repair {spoiled.path} at position {spoiled.position}"
        for process, _, spoiled in _spoiled(brokers)
    ]
    for process in brokers:
        problems = process.node.problems.now() if process.is_serving else ()
        waiting += [f"{process.name} {problem.text}" for problem in problems if problem.kind == KIND]
    return waiting


def restore_lost(brokers: Sequence[ServerProcess]) -> None:
    """Undo the damage that no replica can repair, as an operator with a backup does. Otherwise the run could not end."""
    found = list(_spoiled(brokers))
    for process, partition, spoiled in found:
        others = [one for one in brokers if one is not process and one.is_serving]
        copies = [one.node.replicas.get(partition.topic, partition.index) for one in others]
        # A new copy needs the whole log of a replica, so any damage there counts.
        intact = [one for one in copies if one is not None and not any(one is damaged for _, damaged, _ in found)]
        has_copy = any(
            one.node_id in partition.isr and one.log.start_offset <= partition.log.start_offset < one.log.end_offset
            for one in intact
        )
        if not has_copy and partition.log.integrity.unrepaired:  # the broker must have reported it first
            process.disk.restore(spoiled)


def _spoiled(brokers: Sequence[ServerProcess]) -> Iterator[tuple[ServerProcess, Partition, Spoiled]]:
    for process in brokers:
        for spoiled in process.disk.unrepaired if process.is_serving else ():
            for partition in process.node.replicas.partitions.values():
                in_log = any(segment.log_path == spoiled.path for segment in partition.log.segments)
                if in_log and _affects_reads(spoiled, partition.log):
                    yield process, partition, spoiled


def _affects_reads(spoiled: Spoiled, log: Log) -> bool:
    """Damage that begins below the start of a log can reach beyond it: the start may be inside its batches, or in a gap after them."""
    return spoiled.offset >= log.start_offset or any(
        damage.start.offset <= spoiled.offset < log.start_offset < damage.end.offset for damage in log.integrity.damages
    )
