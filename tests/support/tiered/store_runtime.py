"""The fake runtime with an object store, and with a controller whose records a timer commits.

Its time of day stands still unless a test moves it, so an age can be exactly at its limit. The periodic round of tiered storage comes only
with `skip`, so it cannot hide a lost wake-up.
"""

from enum import Enum, auto

from support.broker.metadata import FEATURES
from support.broker.runtime import FakeRuntime
from support.storage.memory_disk import MemoryDisk
from tautolog.core.metadata import records
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.remote import claims
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.tiering import INTERVAL
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.store_calls import URL, Delete, ListObjects, StoreFailure
from tautolog.sim.object_store import Objects
from tautolog.sim.scheduler import EPOCH_WALL_MS

CLUSTER_ID = "cluster"
ROUND_MS = 3_600_000


class Fate(Enum):
    """What happens to a request. One that is `HELD` arrives with `release`."""

    WORKS = auto()
    REFUSED = auto()
    ANSWER_LOST = auto()
    SLOW = auto()
    HELD = auto()


def path_of(request):
    """The first key of a request, or its folder."""
    return request.keys[0] if isinstance(request, Delete) else request[0]


class StoreRuntime(FakeRuntime):
    """Node 1. It is also its `Controller`, whose `image` has the records that are not committed yet."""

    node_id, wall_ms = 1, EPOCH_WALL_MS

    def __init__(self, stream, settings):
        self.stream, self.disk, self.objects = stream, MemoryDisk(), Objects()
        usual = {URL: "s3://bucket", INTERVAL: ROUND_MS, "log.retention.check.interval.ms": ROUND_MS}
        super().__init__(stream, usual | settings, storage=self.disk)
        self.runtime = self.quorum = self
        self.image, self.next_offset, self._uncommitted = Image(), 0, []
        self.fate, self.requests, self.held = lambda _: Fate.WORKS, [], []

    def new_process(self):
        """Only the disk, the metadata and the store stay."""
        self.commit()
        now, known = self.now, self.metadata
        Runtime.__init__(self, self.disk, self.stream, limits=self.stream.pick([SHIPPED, NodeLimits(slice_cost=150)]))
        self.now, self.held, self.metadata = now, [], Metadata()
        self.metadata.image, self.metadata.end_offset = known.image, known.end_offset
        self.store = ObjectStore(self, self.config)

    def when_durable(self, action, *_, **_options):
        """The sync covers only the writes before this call."""
        self.after(2, self.disk.begin_sync())
        self.after(2, action)

    def kinds(self):
        """The kinds of the problems that it reports."""
        return sorted({one.kind for one in self.problems.now()})

    # time

    def _instant(self, now_ms):
        return Instant(now_ms, self.wall_ms)

    def wait(self, unfinished, within_ms=60_000):
        """Run until no work is `unfinished`, or report the first that is left."""
        end_ms = self.now_ms + within_ms
        while (text := next(iter(unfinished()), None)) is not None:
            assert self.now_ms < end_ms, f"after {within_ms} ms, {text}"
            self.run(700)

    def skip(self, rounds=1):
        """Let the time of some periodic rounds pass at once."""
        self.stand_still(rounds * ROUND_MS)
        self.run(300)

    def set_wall(self, wall_ms):
        """Move the time of day."""
        self.wall_ms = wall_ms
        self.stand_still(0)

    # the metadata

    def write(self, changes):
        for record in changes:
            self.image.apply(record)
        self.next_offset += len(changes)
        self._uncommitted += changes
        self.after(3, self.commit)

    def commit(self, *changes):
        """Apply all written records, and these."""
        if changes:
            self.write(changes)
        batch, self._uncommitted = self._uncommitted, []
        if batch:
            self.metadata.apply(batch, self.next_offset)

    def register(self, node_id):
        """Add a broker of this release."""
        self.commit(records.RegisterBrokerRecord(node_id, bytes(16), 0, [], FEATURES, None, fenced=False))

    # the store

    @property
    def claim_key(self):
        """The key of the claim, which must exist in the metadata."""
        assert self.image.store_claim is not None
        return claims.key(CLUSTER_ID, self.image.store_claim.name)

    def call_store(self, request, then, timeout_ms):
        self.requests.append(request)
        fate = self.fate(request)

        def arrive():
            outcome = None if fate is Fate.REFUSED else self.execute(request)
            then(StoreFailure(fate.name) if fate in (Fate.REFUSED, Fate.ANSWER_LOST) else outcome)

        if fate is Fate.HELD:
            self.held.append(arrive)
        else:
            self.after(300 if fate is Fate.SLOW else 1 + self.stream.below(6), arrive)

    def execute(self, request):
        """A request arrives at the store."""
        return self.objects.execute(
            request, page_size=self.stream.pick([1000, 7]) if type(request) is ListObjects else 0
        )

    def strike(self, kind, text="", fate=Fate.REFUSED):
        """Give this fate to all requests of one kind that have `text` in their path."""
        self.fate = lambda request: fate if isinstance(request, kind) and text in path_of(request) else Fate.WORKS

    def release(self):
        """End all troubles of the store."""
        self.fate = lambda _: Fate.WORKS
        while self.held:
            self.after(1, self.held.pop())
