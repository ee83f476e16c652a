"""Knows from the outcomes of a node's calls whether the object store works. It tells the log, `cluster health` and the metrics.

Each kind of request has its own state, because a store that is full or read-only still answers reads.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import attrs

from tautolog.core.problems import OwnProblem
from tautolog.core.runtime import Runtime
from tautolog.core.store_calls import (
    Delete,
    Get,
    ListFolders,
    ListObjects,
    Put,
    StoreFailure,
    StoreOutcome,
)

OPERATIONS: Final[dict[type, str]] = {
    Put: "put",
    Get: "get",
    Delete: "delete",
    ListObjects: "list",
    ListFolders: "list",
}
DOWN_AFTER_MS: Final = 3000
"""Single failures are normal. The store is down when the requests of one kind have only failed for this long."""
PROBE_MS: Final = 3000
"""While requests fail, the node lists the top folder this often. A failed request may never be repeated, as when its consumer is gone."""
FORGET_MS: Final = 120_000
"""A kind of request that has not been tried again for this long is no problem any more."""


@attrs.define
class Counts:
    """The finished requests of one kind since the start."""

    requests: int = 0
    failures: int = 0
    size_bytes: int = 0


class _Failing(NamedTuple):
    since_ms: int
    last_ms: int
    text: str


class Outages:
    """The state of the store at `url`, as one node sees it."""

    def __init__(self, runtime: Runtime, url: str) -> None:
        self._runtime = runtime
        self._url = url
        self._name = f"the remote storage {url}".strip()
        self.counts = {operation: Counts() for operation in OPERATIONS.values()}
        self.reason: str | None = None
        """Why the store is down, or None."""
        self._failing: dict[str, _Failing] = {}
        self._probing = False
        runtime.problems.watch(self._problems)

    def note(self, request: type, size_bytes: int, began_ms: int, outcome: StoreOutcome) -> None:
        """A request of this type has its outcome. `size_bytes` is what it has sent."""
        operation, now_ms = OPERATIONS[request], self._runtime.now.monotonic_ms
        counts = self.counts[operation]
        counts.requests += 1
        if isinstance(outcome, StoreFailure):
            counts.failures += 1
            before = self._failing.get(operation)
            self._failing[operation] = _Failing(began_ms if before is None else before.since_ms, now_ms, outcome.text)
        else:
            counts.size_bytes += len(outcome) if isinstance(outcome, bytes) else size_bytes
            if self._failing.pop(operation, None) and operation == "list":
                self._failing.clear()  # the whole store was away; a kind that still fails says so again
        self._update(now_ms)

    def _update(self, now_ms: int) -> None:
        self._failing = {name: one for name, one in self._failing.items() if now_ms - one.last_ms < FORGET_MS}
        down = (
            f"{name}: {one.text}" for name, one in self._failing.items() if one.last_ms - one.since_ms >= DOWN_AFTER_MS
        )
        before, self.reason = self.reason, next(down, None)
        if self.reason and not before:
            effect = "records that are not uploaded stay on the disk, and old records may be unreadable"
            self._runtime.report("error", f"{self._name} is down ({self.reason}); {effect}")
        elif before and not self.reason:
            self._runtime.report("info", f"{self._name} is no longer down")
        if self._failing and self._url and not self._probing:
            self._probing = True
            self._runtime.after(PROBE_MS, self._probe)

    def _probe(self) -> None:
        began_ms = self._runtime.now.monotonic_ms

        def answered(outcome: StoreOutcome) -> None:
            self._probing = False
            self.note(ListFolders, 0, began_ms, outcome)

        self._runtime.call_store(ListFolders(""), answered, 3 * PROBE_MS)

    def _problems(self) -> Iterator[OwnProblem]:
        if self.reason is not None:
            advice = "bring the store back before the disks fill up; uploads then continue by themselves"
            yield OwnProblem("remote-storage-down", f"cannot use {self._name} ({self.reason})", advice)
