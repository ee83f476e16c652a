"""Each node has the metadata, the voters and the vote that it would load from its disk.

* A twin starts from a copy of the metadata folder, with the newest snapshot and the log after it, and applies the same records.
* A snapshot of the image gives the same image again, also if the node has not written one yet.
* Nodes at the same offset have the same image, and so has the active controller when all its records are committed.
* The configs of the broker, its partitions and the configs of their logs follow from the image.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterator
from functools import partial
from typing import Final

from tautolog.common.steps import finish
from tautolog.core.broker import Broker
from tautolog.core.configs import definitions
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata.acls import Acls
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.quorum import snapshots, state
from tautolog.core.quorum.state import ElectionState
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.services import Services
from tautolog.invariants import Check, Running
from tautolog.invariants.loading.comparison import Comparison, Rules
from tautolog.invariants.loading.sampling import Candidate, Sampler
from tautolog.invariants.loading.twin import loading, raise_contained, twin_of
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.losses import Cause

_COST_PER_LOOK: Final = 150
_INHERITED: Final = {
    "index.interval.bytes": "log.index.interval.bytes",
    "max.message.bytes": "message.max.bytes",
    "min.insync.replicas": "min.insync.replicas",
    "retention.ms": "log.retention.ms",
    "segment.ms": "log.roll.ms",
    "flush.messages": "log.flush.interval.messages",
    "delete.retention.ms": "log.cleaner.delete.retention.ms",
}
"""Configs of topics, and the configs of the broker that they replace."""
_RULES: Final = Rules(
    volatile={
        Acls: (probes.cached_decisions_of.name,),  # see `_check_memory`
        ElectionState: ("leader_id",),  # a node that starts asks for the leader again
    },
    # A record without directories and one with unassigned directories mean the same.
    normal={PartitionImage: {"directories": lambda partition: [one for one in partition.directories if any(one)]}},
)


class MetadataLoads(Check):
    """Compares the metadata of each node with what a start would give it."""

    def __init__(self) -> None:
        self._sampler = Sampler(_COST_PER_LOOK)
        self._comparison = Comparison(_RULES)
        self._votes: dict[int, ElectionState] = {}

    def look(self, running: Running) -> None:
        for broker, disk in running:
            if self._votes.get(broker.node_id) is not broker.quorum.election and not disk.losses.changed(
                Cause.CORRUPTION, state.PATH
            ):
                self._votes[broker.node_id] = broker.quorum.election
                with loading(broker.node_id, "the vote"), disk.without_faults():
                    saved = state.load(disk)
                if saved.epoch >= broker.quorum.log.last_epoch:  # else a start takes the epoch of the log
                    self._compare(broker, "the vote", broker.quorum.election, saved, "in its file")
        self._sampler.look(self._candidates(running))

    def before_restart(self, running: Running) -> None:
        """Check what each node has in memory. The restart itself then loads each disk."""
        for broker, disk in running:
            if _at_rest(broker):
                self._check_memory(broker, disk, running)
        for broker, _ in running[:1]:  # the others have the same image
            self._check_snapshot(broker)

    def finish(self, running: Running) -> None:
        for broker, _ in running:
            if _at_rest(broker):
                self._check_copies(broker, running)

    def _candidates(self, running: Running) -> Iterator[Candidate]:
        for broker, disk in running:
            if not _at_rest(broker):
                continue
            offset = broker.metadata.end_offset
            configs = [*broker.image.configs.values(), *(topic.configs for topic in broker.image.topics.values())]
            shape = broker.image, [list(one.items()) for one in configs]
            yield Candidate(
                (broker.node_id, "copies"), offset, shape, partial(self._check_memory, broker, disk, running)
            )
            if broker.quorum.leader is not None:
                yield Candidate("snapshot", offset, None, partial(self._check_snapshot, broker))
            if not disk.is_damaged(METADATA_FOLDER):
                check = partial(self._check_start, broker, disk)
                yield Candidate((broker.node_id, "start"), offset // 64, broker.quorum.log.snapshot, check)

    def _compare(self, broker: Broker, what: str, live: object, loaded: object, other: str) -> None:
        if found := self._comparison.difference(live, loaded):
            raise CheckFailed(broker.node_id, found.text(what, other), Guarantee.RESTORED)

    def _check_snapshot(self, broker: Broker) -> int:
        restored = Metadata()
        with loading(broker.node_id, "a snapshot of the metadata"):
            values = broker.snapshot()
            finish(restored.restoring(values, broker.metadata.end_offset))
        self._compare(broker, "the metadata", broker.image, restored.image, "after a load from a snapshot")
        return 60 * len(values)

    def _check_start(self, broker: Broker, disk: SimDisk) -> int:
        live, offset = broker.quorum, broker.metadata.end_offset
        copy = disk.copy(METADATA_FOLDER)
        if any(snapshot.offset > offset for snapshot in snapshots.stored(copy)):
            return 300  # a snapshot of the leader replaces the log as soon as it is durable
        if offset > live.high_watermark:
            return 300  # the disk did not work, and the log has not caught up with the reader
        twin = twin_of(broker, copy)
        probes.QUORUM_START_ELECTION.replace(twin.quorum, lambda: None)
        probes.QUORUM_USE_APPLIED.replace(twin.quorum, lambda: None)
        with loading(broker.node_id, "the metadata log"):
            twin.quorum.start()
            twin.quorum.advance_high_watermark(offset)
            raise_contained(twin)

        def state_of(node: Services) -> dict[str, object]:
            log = node.quorum.log
            return {
                "applied offset": node.metadata.end_offset,
                "end offset": log.end_offset,
                "last epoch": log.last_epoch,
                "vote": node.quorum.election,
                "voters": list(log.voters.latest),
                "committed voters": list(log.voters.at(offset)),
            }

        self._compare(broker, "the quorum", state_of(broker), state_of(twin), "after a start")
        self._compare(broker, "the metadata", broker.image, twin.image, "after a start")
        return 1500 + 30 * (live.log.end_offset - twin.quorum.log.snapshot.offset + broker.image.partition_count)

    def _check_memory(self, broker: Broker, disk: SimDisk, running: Running) -> int:
        self._check_copies(broker, running)
        self._check_effects(broker, twin_of(broker, disk))
        self._check_configs(broker)
        acls = broker.image.acls
        self._compare(
            broker,
            "the cache of the ACLs",
            probes.cached_decisions_of(acls),
            {key: probes.ACLS_DECIDE.of(acls)(*key) for key in probes.cached_decisions_of(acls)},
            "in the ACLs",
        )
        return 500 + 30 * broker.image.partition_count

    def _check_configs(self, broker: Broker) -> None:
        """A start runs the same code as the live broker. So this finds the place that counts for each config a second time."""
        if not probes.started_of(broker.replicas):
            return
        image, cached = broker.image, probes.cached_configs_of(broker.config)
        layers = ChainMap(
            image.configs.get((Resource.BROKER, str(broker.node_id)), {}),
            image.configs.get((Resource.BROKER, ""), {}),
            probes.static_configs_of(broker.config),
        )
        known = definitions.broker()
        wanted = {name: known[name].read(layers[name]) for name in layers if name in cached and name in known}
        self._compare(broker, "the configs", {name: cached[name] for name in wanted}, wanted, "in the metadata")
        for (name, index), partition in broker.replicas.partitions.items():
            for own, inherited in _INHERITED.items():
                text = image.topics[name].configs.get(own) or layers.get(inherited)
                if text is not None:
                    found = getattr(partition.log.config, own.replace(".", "_"))
                    self._compare(
                        broker, f"the log of {name}-{index}", {own: found}, {own: int(text)}, "in the metadata"
                    )

    def _check_copies(self, broker: Broker, running: Running) -> None:
        offset = broker.metadata.end_offset
        what = f"the metadata at offset {offset}"
        if broker.quorum.leader is not None and broker.controller.next_offset == offset:
            self._compare(broker, what, broker.image, broker.controller.image, "in the active controller")
        for other, _ in running:
            if other is not broker and other.metadata.end_offset == offset:
                self._compare(broker, what, broker.image, other.image, f"on broker {other.node_id}")
                break

    def _check_effects(self, broker: Broker, twin: Services) -> None:
        """The live broker has followed each change, and a start gets the whole image at once."""
        replicas, image = broker.replicas, broker.image
        if not probes.started_of(replicas):
            return
        twin.metadata.image = image
        probes.BROKER_CONFIGURE.of(twin)(Changes(configs=dict.fromkeys(image.configs)))
        self._compare(
            broker, "the configs", dict(broker.config.all_layers()), dict(twin.config.all_layers()), "after a start"
        )
        live: dict[object, object] = dict.fromkeys(replicas.partitions, "open")
        wanted: dict[object, object] = {}
        for topic in image.topics.values():
            for index, known in enumerate(topic.partitions):
                key = topic.name, index
                partition = replicas.partitions.get(key)
                if broker.node_id not in known.replicas or (partition is None and key in replicas.failures):
                    continue
                wanted[key] = {"topic id": topic.topic_id, "config": twin.replicas.logs.log_config(topic)}
                if partition is not None:
                    live[key] = {"topic id": partition.topic_id, "config": partition.log.config}
                    if known.leader == broker.node_id and partition in probes.restarting_of(replicas.restarts):
                        continue  # it takes the new state when its log continues the remote segments
                    if (
                        partition.partition_epoch <= known.partition_epoch
                    ):  # else the controller has answered with a later state
                        for name in ("partition_epoch", "leader", "leader_epoch", "replicas", "isr"):
                            live[key, name], wanted[key, name] = getattr(partition, name), getattr(known, name)
        self._compare(broker, "the partitions", live, wanted, "in the metadata")


def _at_rest(broker: Broker) -> bool:
    """Whether the node has applied its last change of the metadata completely."""
    return broker.metadata.end_offset > 0 and not broker.slices.urgent.busy and not broker.replicas.opening
