"""Writes what happened to single offsets of tiered partitions as a trace of the model `remote-storage`, and checks it.

`RemoteStorageTrace` notes each new state of a tiered replica, the requests to the store and their effects, and the committed metadata.
The rules of the model treat each offset alone, except that of gaps. So each part of the trace follows one offset: the last one of an
uploaded object. An upload of the model is then the one object that has this offset.

The trace does not observe the ISR. A replica leaves it when the model needs that, and joins it just before its clean election. So the
model checks that each clean leader has the record, unless it is published.

A topic that was created without tiered storage is left out. After an offset has expired, the trace has only its objects and their deletion.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import attrs

from tautolog.core.broker import Broker
from tautolog.core.metadata.records import MetadataRecord, PartitionChangeRecord, RemoteLogRecord, RemoteRemovalRecord
from tautolog.core.partition.partition import Partition
from tautolog.core.remote import keys
from tautolog.core.remote.keys import UploadName
from tautolog.core.remote.segments import SEGMENT
from tautolog.core.runtime.store_calls import Delete, Put, StoreRequest
from tautolog.invariants import Check
from tautolog.invariants.model_reports import ModelReport
from tautolog.invariants.refinement.lines import Line, in_parts
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest
from tautolog.protocol.records.batch import batches
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.object_store import SimStore
from tautolog.sim.steps import after_each_step
from tautolog_modelcheck.conform.trace_file import recording_of
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

MODEL: Final = "remote-storage"
MOST_OFFSETS: Final = 12
"""The trace has the offsets with the most kinds of events."""
_EVERYTHING: Final = 2**63


class _State(NamedTuple):
    """A replica. `leads_in` is its leader epoch if it leads, and else -1."""

    leads_in: int
    start: int
    end: int
    high_watermark: int
    epochs: tuple[tuple[int, int], ...]
    remote_end: int

    def epoch_at(self, offset: int) -> int | None:
        if not self.start <= offset < self.end:
            return None
        return next((epoch for epoch, first in reversed(self.epochs) if first <= offset), None)


class _Object(NamedTuple):
    """A part of an upload, with the first offset, the end and the leader epoch of each batch."""

    upload: UploadName
    batches: list[tuple[int, int, int]]

    def epoch_at(self, offset: int) -> int | None:
        found = (epoch for base, end, epoch in self.batches if max(base, self.upload.base_offset) <= offset < end)
        return next(found, None)


@attrs.define
class _Story:
    """One partition, from its creation as a tiered one. Each event is a broker, a method of `_Offset`, and its argument."""

    name: str
    events: list[tuple[int, str, Any]] = attrs.field(factory=list)
    objects: dict[str, _Object] = attrs.field(factory=dict)
    unclean: list[int] = attrs.field(factory=list)
    """The leader epochs that have begun with an unclean election."""


class RemoteStorageTrace(Check):
    """The trace of one run. It observes the brokers that have a store."""

    def __init__(self, store: SimStore) -> None:
        self._stories: dict[TopicIdPartition, _Story | None] = {}
        self._states: dict[Partition, _State] = {}
        self._metadata_end = 0
        self._brokers = 0
        self._senders: dict[str, tuple[_Story, int]] = {}
        store.on_executed.append(self._executed)

    def watch(self, broker: Broker, _disk: SimDisk) -> None:
        if not broker.object_store.url:
            return
        self._brokers = max(self._brokers, broker.node_id)
        store, node_id = broker.object_store, broker.node_id

        def applied(apply: Callable[..., None], records: list[MetadataRecord], end_offset: int) -> None:
            self._observe(broker)
            is_news, self._metadata_end = end_offset > self._metadata_end, max(end_offset, self._metadata_end)
            for record in records if is_news else ():
                self._decided(node_id, record)
            apply(records, end_offset)
            for change in (one for one in records if is_news and isinstance(one, PartitionChangeRecord)):
                if (story := self._stories.get((change.topic_id, change.partition_id))) is not None:
                    state = broker.image.by_id[change.topic_id].partitions[change.partition_id]
                    story.unclean += [state.leader_epoch] * state.recovering

        def putting(key: str, data: bytes, *_: Any) -> None:
            if key.endswith(".data") and key not in self._senders:
                self._observe(broker)
                self._sent(node_id, key, data)

        def deleting(gone: Sequence[str], *_: Any) -> None:
            for key in (one for one in gone if one in self._senders):
                self._senders[key][0].events.append((node_id, "deleting", key))

        def sending(*values: Any) -> None:
            if isinstance(body := values[2], AlterRemoteLogRequest) and body.segment:
                upload = keys.name_of(SEGMENT.decode(body.segment))
                self._note((body.topic_id, body.partition_index), node_id, "requested", upload)

        probes.METADATA_APPLY.around(broker.metadata, applied)
        probes.STORE_PUT.before(store, putting)
        probes.STORE_DELETE.before(store, deleting)
        probes.CONTROLLER_CHANNEL_SEND.before(broker.channel, sending)
        after_each_step(broker, lambda _: self._observe(broker))

    def _note(self, key: TopicIdPartition, node_id: int, kind: str, value: object) -> None:
        if (story := self._stories.get(key)) is not None:
            story.events.append((node_id, kind, value))

    def _observe(self, broker: Broker) -> None:
        for partition in broker.replicas.partitions.values():
            key, log = (partition.topic_id, partition.index), partition.log
            if key not in self._stories:
                tiered = log.config.remote_storage_enable
                self._stories[key] = _Story(f"{partition.topic}-{partition.index}") if tiered else None
            if self._stories[key] is not None:
                leads_in, epochs = partition.leader_epoch if partition.leads else -1, tuple(log.epochs.entries)
                offsets = log.start_offset, log.end_offset, log.high_watermark
                state = _State(leads_in, *offsets, epochs, partition.remote.end_offset)
                if partition not in self._states:
                    self._note(key, broker.node_id, "opened", leads_in)
                if self._states.get(partition) != state:
                    self._states[partition] = state
                    self._note(key, broker.node_id, "changed", state)

    def _decided(self, node_id: int, record: MetadataRecord) -> None:
        if isinstance(record, RemoteLogRecord):
            key = record.topic_id, record.partition_id
            for segment in record.segments:
                self._note(key, node_id, "published", keys.name_of(segment))
            self._note(key, node_id, "started_at", record.start_offset)
        elif isinstance(record, RemoteRemovalRecord):
            for key in [key for key in self._stories if key[0] == record.topic_id]:
                self._note(key, node_id, "started_at", _EVERYTHING)

    def _sent(self, node_id: int, key: str, data: bytes) -> None:
        *_, topic_id, index, _ = key.split("/")
        story, upload = self._stories.get((bytes.fromhex(topic_id), int(index))), keys.upload_of(key)
        if story is not None and upload is not None:
            content = [(batch.base_offset, batch.next_offset, batch.leader_epoch) for batch in batches(data)]
            story.objects[key], self._senders[key] = _Object(upload[0], content), (story, node_id)
            story.events.append((node_id, "uploading", key))

    def _executed(self, _host: str, request: StoreRequest) -> None:
        written = [request.key] if isinstance(request, Put) else request.keys if isinstance(request, Delete) else []
        for key in (one for one in written if one in self._senders):
            story, node_id = self._senders[key]
            story.events.append((node_id, "stored" if isinstance(request, Put) else "removed", key))

    def _parts(self) -> list[_Offset]:
        parts = [
            _Offset(story, offset, self._brokers)
            for story in self._stories.values()
            if story is not None
            for offset in sorted({one.batches[-1][1] - 1 for one in story.objects.values()})
        ]
        return sorted(parts, key=lambda part: -len({line["action"] for line in part.lines}))

    def document(self) -> list[Line]:
        """Return the lines of the trace, or none if nothing was uploaded."""
        return _document(self._parts()[:MOST_OFFSETS], self._brokers)

    def check(self) -> ModelReport:
        """Raise `CheckFailed` if the model does not allow the trace."""
        every_part = self._parts()
        parts = every_part[:MOST_OFFSETS]
        if not parts:
            return ModelReport()
        lines = _document(parts, self._brokers)
        recording = recording_of(lines)
        found = Validator(load(MODEL), recording.bounds).run(recording)
        if found.verdict != "holds":
            part, line = parts[sum("part" in one for one in lines[: found.line])], lines[found.line - 1]
            text = f"{part.story.name}, offset {part.offset}: model {MODEL}: {found.reason}"
            raise CheckFailed(int(line["node"].rpartition("-")[2]), text, Guarantee.REMOTE_RECORDS)
        others = sum(len(part.lines) for part in every_part[MOST_OFFSETS:])
        return ModelReport(found.events, {f"the trace follows {MOST_OFFSETS} offsets": others} if others else {})


def _document(parts: list[_Offset], brokers: int) -> list[Line]:
    if not parts:
        return []
    epochs, uploads = max(len(part.epochs) for part in parts), max(len(part.uploads) for part in parts)
    bounds = {"Replica": brokers, "Offset": 1, "Epoch": max(epochs, 1), "Upload": max(uploads, 1)}
    return [{"model": MODEL, "bounds": bounds}, *in_parts(part.lines for part in parts)]


class _Offset:
    """The events of the model for one offset. It keeps the state of the model, to find the steps that lead to each observed state."""

    def __init__(self, story: _Story, offset: int, brokers: int) -> None:
        self.story = story
        self.offset = offset
        self.lines: list[Line] = []
        self.uploads: list[str] = []
        self._current = -1
        self._leader: int | None = None
        self._in_sync = list(range(1, brokers + 1))
        self._log: dict[int, int] = {}
        self._seen: list[int] = []
        self._committed: int | None = None
        self._requested: list[str] = []
        self._published: str | None = None
        self._expired = False
        self._node_id = 0
        for node_id, kind, value in story.events:
            self._node_id = node_id
            getattr(self, kind)(value)
        # The model needs only the order of the epochs.
        named = [
            (line["values"], name) for line in self.lines for name in ("epoch", "written") if name in line["values"]
        ]
        self.epochs = sorted({values[name] for values, name in named})
        for values, name in named:
            values[name] = self.epochs.index(values[name])

    def _take(self, action: str, **values: int) -> None:
        self.lines.append({"action": action, "values": values, "node": f"broker-{self._node_id}"})

    # replicas

    def opened(self, leads_in: int) -> None:
        """The broker has opened the log. If that has failed before, it may lead in a new epoch at once, after the losses of a crash."""
        if self._node_id == self._leader and leads_in > self._current and not self._expired:
            self._leave(self._node_id)

    def changed(self, state: _State) -> None:
        """The broker has a new state."""
        if self._expired:
            return
        node_id, offset, written = self._node_id, self.offset, state.epoch_at(self.offset)
        if node_id == self._leader and state.leads_in < 0:
            self._leave(node_id)
        if state.remote_end > offset and node_id not in self._seen:
            self._seen.append(node_id)
            self._take("read_metadata", replica=node_id - 1, offset=0)
        if self._log.get(node_id, written) != written:
            self._lose(deleted=offset < state.start)
        self._gain(written)
        if state.leads_in > self._current:
            self._elect(state.leads_in)
            self._gain(written)
        is_committed = written is not None and offset < state.high_watermark
        if node_id == self._leader and is_committed and written != self._committed:
            for other in [one for one in self._in_sync if self._log.get(one) != written]:
                self._leave(other)
            self._committed = written
            self._take("commit", replica=node_id - 1, offset=0, written=self._log[node_id])

    def _leave(self, node_id: int) -> None:
        if node_id in self._in_sync:
            self._in_sync.remove(node_id)
            self._leader = None if node_id == self._leader else self._leader
            self._take("leave_isr", replica=node_id - 1)

    def _lose(self, *, deleted: bool) -> None:
        node_id, written = self._node_id, self._log.pop(self._node_id)
        if deleted:
            self._take("delete_local", replica=node_id - 1, offset=0)
            return
        if node_id != self._leader:
            self._leave(node_id)
        self._take("truncate", replica=node_id - 1, offset=0, written=written)

    def _gain(self, written: int | None) -> None:
        """A record of a later epoch waits for the election: a new leader writes missing markers before it leads."""
        node_id = self._node_id
        if written is not None and written <= self._current and node_id not in self._log:
            self._log[node_id] = written
            if node_id == self._leader:
                self._take("append", replica=node_id - 1, offset=0, epoch=written)
            else:
                self._take("fetch", replica=node_id - 1, offset=0, written=written)

    def _elect(self, epoch: int) -> None:
        node_id = self._node_id
        if any(self._current < one <= epoch for one in self.story.unclean):
            self._leave(node_id)
            self._take("elect_unclean_leader", chosen=node_id - 1, epoch=epoch)
            self._in_sync = [node_id]
            if self._published is None and self._log.get(node_id) != self._committed:
                self._committed = None
        else:
            if node_id not in self._in_sync:
                self._in_sync.append(node_id)
                self._take("join_isr", replica=node_id - 1)
            self._take("elect_leader", chosen=node_id - 1, epoch=epoch)
        self._current, self._leader = epoch, node_id

    # the store

    def uploading(self, key: str) -> None:
        """The broker has sent an object for the first time."""
        found = self.story.objects[key]
        if found.epoch_at(self.offset) is not None and not self._expired:
            epoch = found.upload.leader_epoch
            action = "start_stale_upload" if epoch < self._current else "start_upload"
            self._take(action, replica=self._node_id - 1, upload=len(self.uploads), epoch=epoch, first=0, last=0)
            self.uploads.append(key)

    def _on(self, key: str, action: str, **values: int) -> None:
        if key in self.uploads:
            self._take(action, upload=self.uploads.index(key), **values)

    def _key_of(self, upload: UploadName) -> str:
        return next((key for key in self.uploads if self.story.objects[key].upload == upload), "")

    def stored(self, key: str) -> None:
        """A put has had its effect."""
        self._on(key, "finish_upload")

    def requested(self, upload: UploadName) -> None:
        """The broker asks the controller to publish an upload. The repetitions of a request are one message of the model."""
        if (key := self._key_of(upload)) not in self._requested and not self._expired:
            self._requested.append(key)
            self._on(key, "request_publication")

    def published(self, upload: UploadName) -> None:
        """The metadata log has committed a segment."""
        if (key := self._key_of(upload)) and not self._expired:
            self._published = key
            self._on(key, "publish", epoch=upload.leader_epoch)

    def started_at(self, offset: int) -> None:
        """The metadata log has committed a start offset. After that, the model guarantees nothing, and the trace has only deletions."""
        if offset > self.offset and not self._expired:
            self._expired = True
            self._take("expire", offset=0)

    def deleting(self, key: str) -> None:
        """The broker has sent a deletion. If it is wrong that no request can succeed any more, the publication will be impossible."""
        if key in self._requested and key != self._published:
            self._on(key, "end_request")
        self._on(key, "delete_segment" if key == self._published else "delete_orphan")

    def removed(self, key: str) -> None:
        """A deletion has had its effect."""
        self._on(key, "finish_delete")
