"""Knows from the outcomes of a node's calls whether the object store works. It tells the log, `cluster health` and the metrics.

Each kind of request has its own state for each partition, because a store that is full or read-only still answers reads, and a policy
can refuse one prefix.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

import attrs

from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.store_calls import (
    Delete,
    Get,
    ListFolders,
    ListObjects,
    Put,
    StoreFailure,
    StoreOutcome,
    StoreRequest,
    Swap,
)

OPERATIONS: Final[dict[type, str]] = {
    Put: "put",
    Swap: "put",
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
FORGET_SOONER_MS: Final = 15_000
"""A shorter `FORGET_MS` for a kind of request that has succeeded elsewhere since its failure."""
SILENCE_MS: Final = 10_000
"""A large transfer may take minutes. If no request has ended for this long, a list shows whether the store is there."""
_NAMED_TOPICS: Final = 3


@attrs.define
class Counts:
    """The finished requests of one kind since the start."""

    requests: int = 0
    failures: int = 0
    size_bytes: int = 0


class _Place(NamedTuple):
    """A kind of request for one partition. `topic` is "" and the number is -1 for objects outside such a folder."""

    operation: str
    topic: str = ""
    index_of_partition: int = -1


def _partition_of(path: str) -> tuple[str, int]:
    found = re.match(r"[^/]+/([^/]+)/[0-9a-f]{32}(?:/([0-9]{1,9})\b)?", path)  # see `keys`
    return ("", -1) if found is None else (found[1], int(found[2] or -1))


def _place_of(request: StoreRequest) -> _Place:
    if isinstance(request, Delete):
        path = request.keys[0] if request.keys else ""
    else:
        path = request.folder if isinstance(request, ListObjects | ListFolders) else request.key
    return _Place(OPERATIONS[type(request)], *_partition_of(path))


_PROBE: Final = _Place("list")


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
        self.is_read_only = False
        """Whether the claim keeps this broker from uploading until an operator acts."""
        self._failing: dict[_Place, _Failing] = {}
        self._down: dict[_Place, str] = {}
        self._open: Counter[_Place] = Counter()
        self._succeeded_ms: dict[str, int] = {}
        self._heard_ms = 0
        self._watching = False
        runtime.problems.watch(self._problems)

    def begin(self, request: StoreRequest) -> Callable[[StoreOutcome], None]:
        """A request is sent. Return the function that takes its outcome."""
        place, began_ms = _place_of(request), self._runtime.now.monotonic_ms
        if not self._open:
            self._heard_ms = began_ms
        self._open[place] += 1
        self._watch()
        return partial(self._note, place, len(request.data) if isinstance(request, Put) else 0, began_ms)

    def stops_uploads_of(self, topic: str) -> bool:
        """Whether the whole store is down or read-only, or the puts for a topic fail."""
        if self.is_read_only or _PROBE in self._down:
            return True
        return any(one.operation == "put" and one.topic == topic for one in self._down)

    def _note(self, place: _Place, size_bytes: int, began_ms: int, outcome: StoreOutcome) -> None:
        self._heard_ms = now_ms = self._runtime.now.monotonic_ms
        self._open[place] -= 1
        if not self._open[place]:
            del self._open[place]
        counts = self.counts[place.operation]
        counts.requests += 1
        if isinstance(outcome, StoreFailure):
            counts.failures += 1
            before = self._failing.get(place)
            self._failing[place] = _Failing(began_ms if before is None else before.since_ms, now_ms, outcome.text)
            if now_ms - self._failing[place].since_ms >= DOWN_AFTER_MS:
                self._down[place] = outcome.text
        else:
            counts.size_bytes += len(outcome) if isinstance(outcome, bytes) else size_bytes
            self._succeeded_ms[place.operation] = now_ms
            if place == _PROBE and place in self._failing:
                self._forget(list(self._failing))  # the whole store was away; a kind that still fails says so again
            self._forget([place])
        self._tell()

    def _forget(self, places: list[_Place]) -> None:
        for place in places:
            self._failing.pop(place, None)
            self._down.pop(place, None)

    def _is_stale(self, place: _Place) -> bool:
        last_ms = self._failing[place].last_ms
        works_elsewhere = self._succeeded_ms.get(place.operation, last_ms) > last_ms
        idle_ms = self._runtime.now.monotonic_ms - last_ms
        return place not in self._open and idle_ms >= (FORGET_SOONER_MS if works_elsewhere else FORGET_MS)

    def _tell(self) -> None:
        first = next(iter(self._down), None)
        before, self.reason = self.reason, None if first is None else _reason([first], self._down[first])
        if self.reason and not before:
            effect = "records that are not uploaded stay on the disk, and old records may be unreadable"
            self._runtime.report(
                "error", f"{self._name} is down ({self.reason}); {effect}; see `tautolog cluster health`"
            )
        elif before and not self.reason:
            self._runtime.report("info", f"{self._name} is available again")

    def _watch(self) -> None:
        if (self._failing or self._open) and not self._watching:
            self._watching = True
            self._runtime.after(PROBE_MS, self._look)

    def _look(self) -> None:
        self._watching = False
        self._forget(list(filter(self._is_stale, self._failing)))
        self._tell()
        is_silent = self._open and self._runtime.now.monotonic_ms - self._heard_ms >= SILENCE_MS
        if self._url and (self._failing or is_silent) and _PROBE not in self._open:
            self._runtime.call_store(ListFolders(""), self.begin(ListFolders("")), 3 * PROBE_MS)
        self._watch()

    def _problems(self) -> Iterator[OwnProblem]:
        """One for each kind of request."""
        by_operation: dict[str, list[_Place]] = {}
        for place in self._down:
            by_operation.setdefault(place.operation, []).append(place)
        for places in by_operation.values():
            text = f"cannot use {self._name}: {_reason(places, self._down[places[0]])}"
            advice = "bring the store back, or grant permission for the request; the broker then resumes automatically"
            partitions = [(one.topic, one.index_of_partition) for one in places if one.index_of_partition >= 0]
            yield OwnProblem("remote-storage-down", text, advice, partitions)


def _reason(places: list[_Place], text: str) -> str:
    topics = list(dict.fromkeys(place.topic for place in places if place.topic))
    named = ", ".join(topics[:_NAMED_TOPICS]) + (" and others" if len(topics) > _NAMED_TOPICS else "")
    return f"{places[0].operation}{f' for {named}' if topics else ''}: {text}"
