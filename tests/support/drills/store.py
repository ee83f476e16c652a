"""The drill of the store: a tiered cluster meets copies of itself, a store that is not shared, lost objects, and a restore.

The rule: no broker of the original lacks a record both on its disk and in its own store, unless an object was lost after the broker had
deleted its copy. Each trouble is reported, its advice ends it, and a copy never takes the store from an original that runs.
"""

from __future__ import annotations

from contextlib import closing
from typing import NoReturn

from support.drills.sites import INTERVAL_MS, Site, Sites, Stuck
from tautolog.core.controller.claims import WATCHED_INTERVALS
from tautolog.core.remote import claims, keys
from tautolog.core.remote.claims import READ_ONLY
from tautolog.core.remote.tasks import LONGEST_BACKOFF_MS
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.store_calls import Delete, Get, Put, StoreRequest, Swap
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import CLUSTER_ID
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.object_store import Objects, StoreTrouble

_DECIDED_MS = (WATCHED_INTERVALS + 2) * INTERVAL_MS


def _is_mark(request: StoreRequest) -> bool:
    return isinstance(request, Put) and request.key.endswith(keys.PUBLISHED)


def _is_for_claim(request: StoreRequest) -> bool:
    return isinstance(request, Get | Swap) and request.key.startswith(claims.folder(CLUSTER_ID))


class StoreDrill:
    """One run."""

    def __init__(self, stream: Stream, without: frozenset[Protection]) -> None:
        self._stream = stream
        self._sites = Sites(stream.below(1 << 30), without, has_conditions=stream.below(4) > 0)
        self._brokers = stream.pick([1, 1, 1, 2, 3])
        self._original = self._sites.add(self._brokers)
        self._excused: dict[str, int] = {}
        """For each broker, the start of its log when an object was lost."""
        self._copy_has_won = False
        self._sites.after_turn = self._check

    def run(self) -> None:
        """Raises `CheckFailed`."""
        stream, original = self._stream, self._original
        troubles = [self._copy_beside, self._copy_instead, self._copy_unnoticed, self._lost_object, self._restore]
        troubles += [self._unshared] * 3 * (self._brokers > 1)
        with closing(self._sites):
            try:
                original.start().create({"local.retention.bytes": stream.pick(["0", "0", "2000"])})
                self._write()
                stream.pick(troubles)()
                self._finish()
            except Stuck as error:
                self._fail(f"{error}; the original reports {sorted(original.problems())}")

    def _fail(self, text: str) -> NoReturn:
        raise CheckFailed(1, text, Guarantee.REMOTE_RECORDS)

    def _check(self) -> None:
        for process, replica in self._original.replicas().items():
            for segment in self._original.lacking(process, replica):
                if max(segment.base_offset, self._excused.get(process.name, 0)) < min(
                    segment.end_offset, replica.log.start_offset
                ):
                    self._fail(f"{process.name} has offset {segment.base_offset} neither on its disk nor in its store")

    def _write(self, site: Site | None = None) -> None:
        (site or self._original).write(self._stream.between(3, 6))
        self._sites.run(self._stream.below(self._stream.pick([10, 100, INTERVAL_MS])))

    def _reported(self, site: Site, *kinds: str) -> None:
        self._sites.wait(f"a report of {' or '.join(kinds)}", lambda: site.problems().intersection(kinds))

    # copies

    def _copy_beside(self) -> None:
        """The original runs, and its uploads are slow."""
        original, copied = self._original, self._original.directories()
        original.world.store.troubles.append(StoreTrouble(slow_ms=self._stream.pick([0, 100])))
        if self._stream.below(2):
            self._write()
        copy = self._sites.add(self._brokers).start(copied)
        self._write()
        self._write(copy)
        copy.delete_topic()
        self._write()
        self._sites.run(_DECIDED_MS)
        self._reported(copy, READ_ONLY)
        original.world.store.troubles.clear()
        if READ_ONLY in original.problems():
            self._fail("a copy has taken the store from an original that runs")

    def _copy_instead(self) -> None:
        """The original goes on for a moment after the copy is made, perhaps without renewals and marks. Then only the copy runs."""
        stream, original = self._stream, self._original
        copied, is_image = original.directories(), stream.below(3) > 0
        if stream.below(3):
            original.refuses = lambda request: isinstance(request, Swap) or _is_mark(request)
        if stream.below(4):
            self._write()
        original.kill()
        original.refuses = lambda _request: False
        copy = self._sites.add(self._brokers, inode=1 if is_image else 2).start(copied)
        if not is_image:
            copy.delete_topic()
        self._sites.wait("the copy decides", lambda: copy.holds_claim() or READ_ONLY in copy.problems())
        has_won = self._copy_has_won = copy.holds_claim()
        if has_won and not is_image:
            self._fail("a copy of the files has taken the store")
        self._sites.run(INTERVAL_MS)
        if is_image and stream.below(2):
            self._write(copy)
        original.start()
        if has_won:
            self._take_back(copy)

    def _copy_unnoticed(self) -> None:
        """The original goes on without access to its claim, so an image wins. That one deletes uploads whose marks came after its list."""
        original, copied = self._original, self._original.directories()
        original.refuses = lambda request: _is_for_claim(request) or _is_mark(request)
        self._write()
        copy = self._sites.add(self._brokers)
        copy.refuses = lambda request: isinstance(request, Delete)
        copy.start(copied)
        self._sites.wait("the copy decides", lambda: copy.holds_claim() or READ_ONLY in copy.problems())
        has_won = self._copy_has_won = copy.holds_claim()
        self._sites.run(INTERVAL_MS)
        original.refuses = _is_for_claim
        self._sites.run(2 * LONGEST_BACKOFF_MS if has_won else 0)
        copy.refuses = lambda _request: False
        self._sites.run(LONGEST_BACKOFF_MS if has_won else 0)
        original.refuses = lambda _request: False
        if has_won:
            self._take_back(copy)

    def _take_back(self, copy: Site) -> None:
        original = self._original
        self._reported(original, READ_ONLY)
        original.adopt()
        # Without a condition, a renewal of the running copy can overwrite the adoption. Health then repeats its advice.
        for _ in range(0 if self._sites.store.has_conditions else 3):
            if not self._sites.run(_DECIDED_MS, lambda: READ_ONLY in copy.problems()):
                self._reported(original, READ_ONLY)
                original.adopt()
        self._reported(copy, READ_ONLY)

    # the store

    def _unshared(self) -> None:
        """One broker gets an empty directory in place of the store, or a copy of it."""
        original, own = self._original, Objects()
        process = self._stream.pick(original.cluster.brokers)
        own.data = dict(self._sites.store.data) if self._stream.below(2) else {}
        self._sites.wait("the uploads rest", original.is_uploaded)
        original.world.store.elsewhere[process.host] = own
        self._excuse()
        self._write()
        self._reported(original, "remote-storage-not-shared", READ_ONLY)
        self._write()
        if process.node.quorum.leader is not None or any(
            ".data" in key for key in own.data.keys() - self._sites.store.data.keys()
        ):
            self._sites.store.data.update(own.data)  # the operator joins the two stores, with the newer claim
        del original.world.store.elsewhere[process.host]

    def _excuse(self) -> None:
        """A list that is on its way still shows what was there before."""
        self._sites.after_turn = lambda: None
        self._sites.run(100)
        self._excused = {one.name: replica.log.start_offset for one, replica in self._original.replicas().items()}
        self._sites.after_turn = self._check

    def _lost_object(self) -> None:
        original, data = self._original, self._sites.store.data
        self._sites.wait("the uploads rest", original.is_uploaded)
        replica = max(original.replicas().values(), key=lambda one: one.remote.end_offset)
        key = self._stream.pick(original.keys(replica, replica.remote.segments[-1]))
        content = data.pop(key)
        self._excuse()
        self._write()
        self._write()
        self._reported(original, "remote-data-missing")
        data[key] = content

    def _restore(self) -> None:
        """The new cluster has the same cluster id, and both go on."""
        original = self._original
        self._sites.wait("the uploads rest", original.is_uploaded)
        self._sites.run(INTERVAL_MS)
        new = self._sites.add(self._brokers).start()
        end_offset = new.restore()
        self._write()
        if not end_offset or new.read(end_offset) != {one: original.written[one] for one in range(end_offset)}:
            self._fail(f"the restored topic does not have the records below offset {end_offset}")
        self._write(new)
        self._sites.wait("the restored topic is uploaded", lambda: new.is_uploaded() and not new.problems())

    def _finish(self) -> None:
        """Objects that a copy has removed stay a problem, and their records stay on the disks."""
        original = self._original
        self._sites.wait("the original holds the claim", original.holds_claim)
        self._write()
        if any(original.lacking(*one) for one in original.replicas().items()):
            self._reported(original, "remote-data-missing")
        else:
            self._sites.run(_DECIDED_MS if self._copy_has_won else 0)
            original.delete_foreign()
            self._sites.wait("all is uploaded", lambda: original.is_uploaded() and not original.problems())
        found = original.read(max(original.written) + 1)
        if lost := [offset for offset, value in original.written.items() if found.get(offset) != value]:
            self._fail(f"the acknowledged offset {lost[0]} cannot be read")
