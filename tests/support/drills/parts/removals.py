"""The drill of the removals: the objects of a topic go after its deletion, or after it has switched tiered storage off.

* Only the objects from before that change go, and only those that a broker writes. A refused one holds up no other.
* A put that arrives late goes, too. The removal ends when it has found nothing for a day, and not earlier.
* Only the unfenced broker with the lowest id works, and only while it holds the claim.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.tiering import ENABLE
from tautolog.core.controller import remote_logs
from tautolog.core.metadata import records
from tautolog.core.remote import keys, restores
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.removals import Removals
from tautolog.core.runtime.store_calls import URL, Delete, StoreFailure, StoreOutcome, StoreRequest
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.object_store import Objects

_HOUR_MS: Final = 3_600_000
_ID: Final = bytes(range(16))
_FOLDER: Final = keys.topic_folder("cluster", "events", _ID)


class RemovalDrill(FakeRuntime):
    """One drill. It is the runtime of broker 2, and its controller."""

    def __init__(self, stream: Stream) -> None:
        self._deletes = stream.below(2) == 0
        super().__init__(stream, {URL: "s3://drill"})
        self._stream, self._objects, self._refused = stream, Objects(), ""
        claim: Any = SimpleNamespace(may_remove=True, confirming=lambda _task: iter(()))
        self._claim = claim
        channel: Any = self
        self._removals = Removals(
            self,
            self.metadata,
            ObjectStore(self, self.config),
            channel,
            claim=claim,
            node_id=2,
            cluster_id="cluster",
            interval_ms=lambda: 30_000,
            count=lambda _: None,
        )

    def call_store(
        self, request: StoreRequest, then: Callable[[StoreOutcome], None], timeout_ms: int
    ) -> None:  # it always answers
        """See `Runtime.call_store`."""
        refused = isinstance(request, Delete) and self._refused in request.keys
        outcome = StoreFailure("a legal hold") if refused else self._objects.execute(request, page_size=7)
        self.after(5, lambda: then(outcome))

    def send(self, _key: int, _versions: object, body: Any, then: Callable[[Any], None], **_options: Any) -> None:
        """See `ControllerChannel.send`."""
        changes = remote_logs.altered(self.metadata.image, body)
        self.after(5, lambda: self._commit(changes if isinstance(changes, list) else []))
        self.after(6, lambda: then(None))

    def _commit(self, changes: list[Any]) -> None:
        self.metadata.apply(changes, self.metadata.end_offset + len(changes))
        self._removals.look()

    def _expect(self, when: str, wanted: list[str], *, ended: bool = False) -> None:
        differing = sorted(key.removeprefix(_FOLDER) for key in self._objects.data.keys() ^ set(wanted))
        expect(f"{when}, the list of wrongly kept or deleted objects", differing, [], Guarantee.REMOTE_RECORDS)
        expect(f"{when}, the end of the removal", not self.metadata.image.remote_removals, ended, Guarantee.PROGRESS)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream, data = self._stream, self._objects.data
        garbage, kept = self._give_up_topic()
        data.update(dict.fromkeys([*garbage, *kept], b""))
        self.run(60_000)
        self._expect("beside a broker with a lower id", [*garbage, *kept])
        self._claim.may_remove = False
        self._commit([records.BrokerRegistrationChangeRecord(1, 0, fenced=1)])
        self.run(60_000)
        self._expect("without the claim", [*garbage, *kept])
        self._claim.may_remove, self._refused = True, stream.pick(garbage)
        self._removals.look()
        self.run(20_000)
        self._expect("while one deletion is refused", [self._refused, *kept])
        self._refused = ""
        self.run(60_000)
        other = records.RemoteRemovalRecord(bytes(16), "events", self.metadata.end_offset)
        data[keys.state_key(keys.partition_folder("cluster", other.name, other.topic_id, 0), 0)] = b""
        self._commit([other])
        self.run(500)
        self._expect("soon after a second removal", kept)
        self._commit([other._replace(done=True)])
        self.run(stream.pick([60_000, 20 * _HOUR_MS]))
        data[stream.pick(garbage)] = b""
        self.run(22 * _HOUR_MS)
        self._expect("22 hours after a late put", kept)
        self.run(5 * _HOUR_MS)
        self._expect("27 hours after a late put", kept, ended=True)

    def _give_up_topic(self) -> tuple[list[str], list[str]]:
        """Return the keys that must go, and those that must stay."""
        image, stream, epochs = self.metadata.image, self._stream, [0, 3]
        self._commit(
            [records.RegisterBrokerRecord(one, _ID, 0, [], [], None, False, False, []) for one in (1, 2, 3)]
        )  # not fenced
        self._commit(
            [records.TopicRecord("events", _ID), records.ConfigRecord(Resource.TOPIC, "events", ENABLE, "true")]
        )
        self._commit([records.PartitionRecord(at, _ID, [2], [2], 2, epoch, 0) for at, epoch in enumerate(epochs)])
        topic, offset = image.topics["events"], self.metadata.end_offset
        off = [records.ConfigRecord(Resource.TOPIC, "events", ENABLE, "false")]
        self._commit([*off, *remote_logs.switched_off(topic, off, offset)])
        if self._deletes:
            self._commit(
                [*remote_logs.deleted(image, [topic], self.metadata.end_offset), records.RemoveTopicRecord(_ID)]
            )

        def upload(index: int, epoch: int) -> str:
            return keys.index_key(f"{_FOLDER}/{index}", keys.UploadName(0, epoch, stream.uuid()))

        old = [*(upload(at, epoch) for at, epoch in enumerate(epochs)), keys.state_key(f"{_FOLDER}/0", offset)]
        new = [*(upload(at, epoch + 1) for at, epoch in enumerate(epochs)), upload(2, 0), f"{_FOLDER}/{restores.LIST}"]
        new.append(keys.state_key(f"{_FOLDER}/0", offset + 1))
        others = [f"{_FOLDER}/0/notes", f"{_FOLDER}/notes", old[0].replace("/0/", "/saved/")]
        return (old + new, others) if self._deletes else (old, new + others)
