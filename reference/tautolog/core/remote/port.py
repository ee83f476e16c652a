"""The object store, as the packages of the core use it. `tautolog.core.runtime.store_calls` has its guarantees.

Each method calls its `then` exactly once, in a later step. A call fails if it has no answer `timeout_ms` after its turn; a transfer gets
more time for its bytes. The server has already repeated a failed request a few times, so a caller waits before it tries again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.remote.outages import Outages
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.store_calls import (
    MOST_KEYS,
    MOST_OBJECT_BYTES,
    URL,
    Delete,
    Get,
    ListFolders,
    ListObjects,
    NotFound,
    Page,
    Put,
    StoreFailure,
    StoreOutcome,
    StoreRequest,
    Swap,
    Swapped,
    is_key,
)

TIMEOUT_MS: Final = 30_000
DELETION_MS: Final = 100
"""The time for each further key of a deletion. Some stores delete them one by one."""


class ObjectStore:
    """The calls of one node to the store at `remote.storage.url`. Without that config, each call fails."""

    def __init__(self, runtime: Runtime, config: BrokerConfig) -> None:
        self._runtime = runtime
        self.url = config.get_str(URL)
        """The address of the store, or an empty string."""
        self.outages = Outages(runtime, self.url)

    def put(
        self, key: str, data: bytes, then: Callable[[StoreFailure | None], None], *, timeout_ms: int = TIMEOUT_MS
    ) -> None:
        """Store an object. `then` gets None when it is durable."""
        _require(is_key(key) and len(data) <= MOST_OBJECT_BYTES, key)
        self._call(Put(key, data), then, timeout_ms)

    def get(
        self,
        key: str,
        start: int,
        length: int | None,
        then: Callable[[bytes | NotFound | StoreFailure], None],
        *,
        timeout_ms: int = TIMEOUT_MS,
    ) -> None:
        """Read `length` bytes of an object, or with None all from `start`. `then` gets fewer only if the object ends."""
        _require(is_key(key) and start >= 0 and (length is None or length > 0), key)
        self._call(Get(key, start, length), then, timeout_ms)

    def swap(
        self, key: str, expected: bytes | None, data: bytes, then: Callable[[Swapped | StoreFailure], None]
    ) -> None:
        """Store a small object only if it has the `expected` content, or with None only if it does not exist."""
        _require(is_key(key), key)
        self._call(Swap(key, expected, data), then, TIMEOUT_MS)

    def delete(
        self, keys: Sequence[str], then: Callable[[StoreFailure | None], None], *, timeout_ms: int = TIMEOUT_MS
    ) -> None:
        """Delete up to `MOST_KEYS` objects. `then` gets None when none of them exists."""
        _require(len(keys) <= MOST_KEYS and all(map(is_key, keys)), keys)
        self._call(Delete(tuple(keys)), then, timeout_ms + DELETION_MS * max(len(keys) - 1, 0))

    def list_objects(
        self, folder: str, after: str, then: Callable[[Page | StoreFailure], None], *, timeout_ms: int = TIMEOUT_MS
    ) -> None:
        """Get one page of the objects at any depth of a folder. `after` is "", or the last key of the page before."""
        _require(not folder or is_key(folder), folder)
        self._call(ListObjects(folder, after), then, timeout_ms)

    def list_folders(
        self, folder: str, then: Callable[[list[str] | StoreFailure], None], *, timeout_ms: int = TIMEOUT_MS
    ) -> None:
        """Get the sorted names of the folders that are directly in a folder."""
        _require(not folder or is_key(folder), folder)
        self._call(ListFolders(folder), then, timeout_ms)

    def _call(self, request: StoreRequest, then: Callable[[Any], None], timeout_ms: int) -> None:
        note = self.outages.begin(request)

        def answered(outcome: StoreOutcome) -> None:
            note(outcome)
            then(outcome)

        if self.url:
            self._runtime.call_store(request, answered, timeout_ms)
        else:
            self._runtime.after(0, lambda: answered(StoreFailure(f"this broker has no {URL}")))


def _require(valid: bool, subject: object) -> None:  # noqa: FBT001  # a condition, as in `assert`
    if not valid:
        raise ValueError(f"no store can carry out this request about {subject!r}")
