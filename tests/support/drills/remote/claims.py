"""The drill of the claim: a node loses its rights in the store for each reason that it should, for no other, and gets them back each time."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.remote.node import CLUSTER_ID, Fate, StoreNode
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.tiering import ENABLE
from tautolog.core.controller.claims import WATCHED_INTERVALS
from tautolog.core.metadata import records
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.remote import claims
from tautolog.core.remote.claim_view import OVERDUE_MS, ClaimView
from tautolog.core.remote.outages import DOWN_AFTER_MS
from tautolog.core.remote.place import Origin
from tautolog.core.remote.tasks import Task
from tautolog.core.remote.tiering import INTERVAL
from tautolog.core.runtime.store_calls import Get, ListFolders, NotFound, StoreFailure, StoreOutcome, StoreRequest, Swap
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_INTERVAL_MS: Final = 1000
_WATCHED_MS: Final = WATCHED_INTERVALS * _INTERVAL_MS


class ClaimDrill(StoreNode):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, {INTERVAL: _INTERVAL_MS})
        self.objects.has_conditions = stream.below(3) > 0
        self._shown: Callable[[], bytes | NotFound] | None = None
        """What a read finds in place of the claim. A controller whose puts succeed does not read."""
        self._failed_probes_ms: list[int] = []
        """When the probes of the store began and ended that have failed in a row."""

    def build(self) -> None:
        """See `StoreNode.build`."""
        self._failed_probes_ms = []
        origin = Origin(self, self.place)
        self.view = ClaimView(self, self.metadata, self.store, origin, self._notify, node_id=1, cluster_id=CLUSTER_ID)
        self.metadata.subscribe(lambda _: self.view.changed(in_use=bool(self.image.topics)))
        self._notify()

    def _notify(self) -> None:
        self._told = self.view.may_write, self.view.may_remove

    def execute(self, request: StoreRequest) -> StoreOutcome:
        """See `StoreNode.execute`."""
        return self._shown() if self._shown and isinstance(request, Get) else super().execute(request)

    def call_store(self, request: StoreRequest, then: Callable[[StoreOutcome], None], timeout_ms: int) -> None:
        """See `Runtime.call_store`."""
        if isinstance(request, Swap) and request.data != self._content():
            fail("a claim is put before its record is committed", Guarantee.LAST_COPY)
        if isinstance(request, ListFolders) and not request.folder:
            then = partial(self._probed, self.now.monotonic_ms, then)
        super().call_store(request, then, timeout_ms)

    def _probed(self, began_ms: int, then: Callable[[StoreOutcome], None], outcome: StoreOutcome) -> None:
        if isinstance(outcome, StoreFailure):
            self._failed_probes_ms += [began_ms, self.now.monotonic_ms]
        else:
            self._failed_probes_ms = []
        then(outcome)

    def _content(self, ahead: int = 0, **fields: Any) -> bytes:
        record = self.metadata.image.store_claim
        return b"" if record is None else claims.content_of(record._replace(number=record.number + ahead, **fields))

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        self._found()
        events = [
            self._take,
            self._fail,
            self._restart,
            self._copy,
            self._elect,
            self._unshare,
            self._run_ahead,
            self._put_late,
            self._cover,
            self._answer_late,
        ]
        for event in sorted(events * 2, key=lambda _: self.stream.below(1000)):
            self._renew()
            event()
        self._renew()
        self.claims.step_down()
        self.run(OVERDUE_MS - _INTERVAL_MS)
        self._expect("shortly without a controller", may=True)
        self.run(2 * _INTERVAL_MS)
        self._expect("long without a controller", "remote-storage-down", may=True)
        self._forget()

    def _expect(self, when: str, *kinds: str, may: bool) -> None:
        found = self.view.may_write, self.view.may_remove, self.view.covers(0), *self._told
        expect(f"{when}, the list of the rights in the store", found, (may,) * 5, Guarantee.LAST_COPY)
        if (failed_ms := self._failed_probes_ms) and failed_ms[-1] - failed_ms[0] >= DOWN_AFTER_MS:
            kinds += ("remote-storage-down",)  # to the probes, two short outages in a row can be one long outage
        expect(f"{when}, the list of the problems", sorted(self.kinds()), sorted(kinds), Guarantee.DESCRIPTIONS)

    def _renew(self, within_ms: int = _WATCHED_MS + 4 * _INTERVAL_MS) -> None:
        """Stop right after the broker has seen a new claim."""
        covers = partial(self.view.covers, self.next_offset)
        self.run(within_ms, covers)
        if not covers():
            fail(f"after {within_ms} ms, the broker has no new claim; it reports {self.kinds()}", Guarantee.PROGRESS)
        self._expect("after a renewal", may=True)

    def _create(self, name: str, topic_id: bytes) -> None:
        self.commit(records.TopicRecord(name, topic_id), records.ConfigRecord(Resource.TOPIC, name, ENABLE, "true"))

    def _found(self) -> None:
        """Beside an old broker there is no claim, and nothing is removed."""
        self.start()
        self.register(2, claims.DATA_VERSION - 1)
        for name in "ab":
            self._create(name, name.encode() * 16)
        self.run(_INTERVAL_MS)
        expect(
            "the claim and the rights beside an old broker",
            (self.image.store_claim, *self._told),
            (None, True, False),
            Guarantee.LAST_COPY,
        )
        self.register(2)
        self._expect("before the first claim", may=False)
        self.run(3 * _INTERVAL_MS)

    def _forget(self) -> None:
        """A copy from before the first claim finds it, although it has deleted the only topic that it shares with the original."""
        self.metadata, self.image, self.next_offset = Metadata(), Image(), 0
        self.objects.data |= {claims.key(CLUSTER_ID, bytes([number]) * 16): b"" for number in range(8)}
        for name in "ac":
            self._create(name, name.encode() * 16)
        self.commit(records.RemoveTopicRecord(b"a" * 16))
        self.start()
        self.run(2 * _INTERVAL_MS)
        self._expect("in an early copy", claims.READ_ONLY, may=False)

    def _take(self) -> None:
        data, key, pick = self.objects.data, self.claim_key, self.stream.pick
        own = data.pop(key)
        others = [self._content(pick([0, 1, 2]), token=bytes(16)), self._content(-2, holder=bytes(16))]
        if (other := pick([None, b"?", *others, *others])) is not None:
            data[key] = other
        self.run(2 * _INTERVAL_MS)
        self.claims.adopt(validate_only=True)
        self.run(_INTERVAL_MS)
        self._expect("without its claim", claims.READ_ONLY, may=False)
        stopped = data.get(key), self.store.outages.stops_uploads_of("a")
        expect("the other claim, and whether uploads count as stopped", stopped, (other, True), Guarantee.LAST_COPY)
        if self.stream.below(2):
            data[key] = own
            self._watch()
        else:
            self.claims.adopt(validate_only=False)

    def _fail(self) -> None:
        """An outage says nothing about the owner, but no object is removed without a read of the claim."""
        kind, confirmed = self.stream.pick([Get, Swap, tuple]), list[None]()
        self.strike(kind, "", self.stream.pick([Fate.REFUSED, Fate.ANSWER_LOST]))
        task = Task(self, "a removal", lambda: True, partial(confirmed.append, None))
        task.start(self.view.confirming(task))
        self.run(2 * _INTERVAL_MS)
        self._expect("in a short outage", may=True)
        expect("whether a removal may begin", bool(confirmed), kind is Swap, Guarantee.LAST_COPY)
        self.release()
        self.wait(lambda: ["a removal waits for the claim"] * (not confirmed))

    def _watch(self) -> None:
        before = dict(self.objects.data)
        self.run(_WATCHED_MS - _INTERVAL_MS // 2)
        if self.objects.data != before or self.view.may_write:
            fail("a node uses the store before a running original could show itself", Guarantee.LAST_COPY)

    def _restart(self) -> None:
        """A directory that has moved, or has only new numbers, is no copy."""
        place, number = self.place, self.next_offset
        moved = (
            place._replace(location=f"{place.location}/new"),
            place._replace(location=f"host{number}:/data", device=number),
        )
        self.place = self.stream.pick([place, place._replace(inode=number, device=number), *moved])
        self.start()
        self._watch()

    def _copy(self) -> None:
        """Only an operator ends this state, and no other controller."""
        original = self.place
        changed: dict[str, Any] = {self.stream.pick(["inode", "volume", "device"]): self.next_offset}
        copy = original._replace(location=f"{original.location}/copy", **changed)
        for place, duration_ms in (
            (copy, _INTERVAL_MS),
            (self.stream.pick([copy, original]), _WATCHED_MS + _INTERVAL_MS),
        ):
            self.place = place
            self.start()
            self.run(duration_ms)
            self._expect("in a copy", claims.READ_ONLY, may=False)
        self.claims.adopt(validate_only=False)
        self.strike(Swap, "", Fate.ANSWER_LOST)  # so only the broker learns of the claim, as on each other node
        self._renew()
        self.release()
        if Origin(self, self.place).is_copy:
            fail("a directory counts as a copy after the adoption", Guarantee.PROGRESS)

    def _elect(self) -> None:
        """A new controller of a running cluster does not wait, and a needless adoption changes nothing."""
        offset = self.next_offset
        self.claims.adopt(validate_only=False)
        self.claims.step_down()
        self.run(2 * _INTERVAL_MS)
        expect("the end of the metadata without a controller", self.next_offset, offset, Guarantee.ONE_CONTROLLER)
        self.claims.lead()
        self._renew(_INTERVAL_MS)

    def _unshare(self) -> None:
        old = self._content(-1)
        options: list[Callable[[], bytes | NotFound]] = [
            NotFound,
            lambda: old,
            partial(self._content, 1, holder=bytes(16)),
        ]
        self._shown = self.stream.pick(options)
        self.run(2 * _INTERVAL_MS)
        self._expect("with another store", "remote-storage-not-shared", may=False)
        self._shown = None

    def _run_ahead(self) -> None:
        """The metadata of a broker may lag for a while. If the store stays ahead, it has the claims of a copy."""
        self._shown = partial(self._content, 1)
        self.run(7 * _INTERVAL_MS // 2)
        self._expect("with old metadata", may=True)
        if self.stream.below(2):
            self.run(3 * _INTERVAL_MS)
            self._expect("with the store of a copy", "remote-storage-not-shared", may=False)
        self._shown = None

    def _put_late(self) -> None:
        """Without a condition, an old put can overwrite its successor."""
        old, caught_up, offset = self._content(), list[None](), self.next_offset
        task = Task(self, "a comparison", lambda: True, partial(caught_up.append, None))
        task.start(self.view.catching_up(task))
        self.run(5 * _INTERVAL_MS, lambda: caught_up)
        if not caught_up or self.next_offset < offset + 2:
            fail("a broker does not wait for two claims to know that its metadata is new", Guarantee.RESTORED)
        self._renew()
        self.objects.data[self.claim_key] = old
        if self.stream.below(2):  # at a start, it is more likely an old copy of the store
            self.start()
            self.run(_INTERVAL_MS)
            self._expect("with an old store", claims.READ_ONLY, may=False)
            self.claims.adopt(validate_only=False)

    def _answer_late(self) -> None:
        """A slow read returns the claim of its own time, which is no sign of another store."""
        self.strike(Get, "", Fate.HELD)
        self.run(2 * _INTERVAL_MS, lambda: self.held)
        self._shown = partial(bytes, self._content())
        self.run(3 * _INTERVAL_MS)
        self.release()
        self.run(2)
        self._shown = None
        self._expect("after a slow read", may=True)

    def _cover(self) -> None:
        """A change is covered soon, but not before the store has a later claim."""
        self.strike(Swap, "", Fate.HELD)
        self.register(2)
        offset = self.next_offset
        self.run(_INTERVAL_MS // 3)
        found = [self.view.covers(offset)]
        self.release()
        self.run(_INTERVAL_MS // 2)
        expect(
            "whether a change is covered before and after the put",
            [*found, self.view.covers(offset)],
            [False, True],
            Guarantee.LAST_COPY,
        )
