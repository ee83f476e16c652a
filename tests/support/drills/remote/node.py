"""A node with an object store and the real renewal of its claim. In place of a quorum, a timer commits its records.

Its time of day stands still unless a drill moves it, so an age can be exactly at its limit. The periodic round of tiered storage comes only
with `skip`, so it cannot hide a lost wake-up.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum, auto
from types import SimpleNamespace
from typing import Any, Final, cast

from support.drills.expecting import fail
from support.memory_disk import MemoryDisk
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.controller.claims import Claims
from tautolog.core.metadata import data_version, records
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import MetadataRecord
from tautolog.core.remote import claims
from tautolog.core.remote.claim_view import ClaimView
from tautolog.core.remote.place import DirectoryPlace
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.tiering import INTERVAL
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.store_calls import URL, Delete, ListObjects, StoreFailure, StoreOutcome, StoreRequest
from tautolog.core.runtime.timers import Action
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.object_store import Objects
from tautolog.sim.scheduler import EPOCH_WALL_MS

CLUSTER_ID: Final = "cluster"
ROUND_MS: Final = 3_600_000


class Fate(Enum):
    """What happens to a request. One that is `HELD` arrives with `release`."""

    WORKS = auto()
    REFUSED = auto()
    ANSWER_LOST = auto()
    SLOW = auto()
    HELD = auto()


def path_of(request: StoreRequest) -> str:
    """The first key of a request, or its folder."""
    return request.keys[0] if isinstance(request, Delete) else request[0]


class StoreNode(Runtime, ABC):
    """Broker 1. It is also its `Controller`, whose `image` has the records that are not committed yet."""

    view: ClaimView

    def __init__(self, stream: Stream, settings: Mapping[str, object]) -> None:
        self.stream, self.disk, self.objects = stream, MemoryDisk(), Objects()
        super().__init__(self.disk, stream)
        self.now = Instant(stream.pick([0, 1_000_000]), EPOCH_WALL_MS)
        self.set_broker_configs(settings)
        self.metadata, self.image, self.next_offset = Metadata(), Image(), 0
        self.runtime, self.quorum = self, SimpleNamespace(node_id=1)
        self.place = DirectoryPlace(1, "host:/data")
        self.fate: Callable[[StoreRequest], Fate] = lambda _: Fate.WORKS
        self.requests: list[StoreRequest] = []
        self.held: list[Action] = []
        self.steps = 0
        self._uncommitted: list[MetadataRecord] = []

    def set_broker_configs(self, settings: Mapping[str, object]) -> None:
        """They count from the next start."""
        given = {URL: "s3://drill", INTERVAL: ROUND_MS, "log.retention.check.interval.ms": ROUND_MS, **settings}
        self.config = BrokerConfig({name: str(value) for name, value in given.items()})

    @abstractmethod
    def build(self) -> None:
        """Make the parts of a new process, which include `view`, and subscribe them to the metadata."""

    def start(self) -> None:
        """Begin a new process. Only the disk, the metadata and the store stay."""
        self.commit()
        now, known = self.now, self.metadata
        Runtime.__init__(self, self.disk, self.stream, limits=self.stream.pick([SHIPPED, NodeLimits(slice_cost=150)]))
        self.now, self.held, self.metadata = now, [], Metadata()
        self.metadata.image, self.metadata.end_offset = known.image, known.end_offset
        self.store = ObjectStore(self, self.config)
        self.build()
        self.claims = Claims(cast("Any", self), self.metadata, self.store, self.view, CLUSTER_ID)
        self.metadata.publish()
        self.claims.lead()

    def contain(self, what: str, error: Exception) -> None:  # the traceback says it
        """An exception ends the drill."""
        raise error

    def when_durable(self, action: Action, *_: Any, **_options: Any) -> None:
        """See `Runtime.when_durable`."""
        self.after(2, self.disk.begin_sync())
        self.after(2, action)

    def kinds(self) -> list[str]:
        """The kinds of the problems that it reports."""
        return sorted({one.kind for one in self.problems.now()})

    # time

    def run(self, duration_ms: int, until: Callable[[], object] = bool) -> None:
        """Let time pass, at most `until` a condition holds."""
        end_ms = self.now.monotonic_ms + duration_ms
        while not until():
            if (wake_ms := self.next_wake()) is None or wake_ms > end_ms:
                self.now = Instant(end_ms, self.now.wall_ms)
                return
            self.steps += 1
            self.wake(Instant(max(wake_ms, self.now.monotonic_ms), self.now.wall_ms))

    def wait(self, unfinished: Callable[[], Iterable[str]], within_ms: int = 60_000) -> None:
        """Run until no work is `unfinished`, or report the first that is left."""
        end_ms = self.now.monotonic_ms + within_ms
        while (text := next(iter(unfinished()), None)) is not None:
            if self.now.monotonic_ms >= end_ms:
                fail(f"after {within_ms} ms, {text}", Guarantee.PROGRESS)
            self.run(700)

    def skip(self, rounds: int = 1) -> None:
        """Let the time of some periodic rounds pass at once."""
        self.now = Instant(self.now.monotonic_ms + rounds * ROUND_MS, self.now.wall_ms)
        self.run(300)

    def set_wall(self, wall_ms: int) -> None:
        """Move the time of day."""
        self.now = Instant(self.now.monotonic_ms, wall_ms)

    # the metadata

    def write(self, changes: Sequence[MetadataRecord]) -> None:
        """See `Controller.write`."""
        for record in changes:
            self.image.apply(record)
        self.next_offset += len(changes)
        self._uncommitted += changes
        self.after(3, self.commit)

    def commit(self, *changes: MetadataRecord) -> None:
        """Apply all written records, and these."""
        if changes:
            self.write(changes)
        batch, self._uncommitted = self._uncommitted, []
        if batch:
            self.metadata.apply(batch, self.next_offset)

    def register(self, node_id: int, version: int = data_version.CURRENT) -> None:
        """Add a broker with this data version."""
        features = [records.SupportedFeature(data_version.FEATURE, 1, version)]
        self.commit(records.RegisterBrokerRecord(node_id, bytes(16), 0, [], features, None, fenced=False))

    # the store

    @property
    def claim_key(self) -> str:
        """The key of the claim, which must exist in the metadata."""
        assert self.image.store_claim is not None
        return claims.key(CLUSTER_ID, self.image.store_claim.name)

    def call_store(
        self, request: StoreRequest, then: Callable[[StoreOutcome], None], timeout_ms: int
    ) -> None:  # each request ends
        """See `Runtime.call_store`."""
        self.requests.append(request)
        fate = self.fate(request)

        def arrive() -> None:
            outcome = None if fate is Fate.REFUSED else self.execute(request)
            then(StoreFailure(fate.name) if fate in (Fate.REFUSED, Fate.ANSWER_LOST) else outcome)

        if fate is Fate.HELD:
            self.held.append(arrive)
        else:
            self.after(300 if fate is Fate.SLOW else 1 + self.stream.below(6), arrive)

    def execute(self, request: StoreRequest) -> StoreOutcome:
        """A request arrives at the store."""
        return self.objects.execute(
            request, page_size=self.stream.pick([1000, 7]) if type(request) is ListObjects else 0
        )

    def strike(self, kind: type, text: str = "", fate: Fate = Fate.REFUSED) -> None:
        """Give this fate to all requests of one kind that have `text` in their path."""
        self.fate = lambda request: fate if isinstance(request, kind) and text in path_of(request) else Fate.WORKS

    def release(self) -> None:
        """End all troubles of the store."""
        self.fate = lambda _: Fate.WORKS
        while self.held:
            self.after(1, self.held.pop())
