"""Keeps the schemas of `tautolog serve --registry` beside the records that need them.

The data directory of each broker has a whole copy. So the schemas move and end with the data, and survive a replaced disk as replicated
records do. Each change has a higher revision, and a start takes the copy with the highest one.

A copy is one JSON document with the whole state, followed by one line for each later change. So a change costs one
append, whatever the number of schemas. A start and an orderly stop merge the lines into the document. A last line
that lacks its end, or has the zeros of an unwritten block, was never acknowledged, and is dropped.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID

from tautolog.common.durable import full_sync, sync_name
from tautolog.net.disk.directory import SCHEMAS
from tautolog.registry.levels import DEFAULT, GLOBAL
from tautolog.registry.store import Content, Reference, Store, Version

FORMAT = 2
"""Format 1 is the same without the metadata of schemas."""
_log = logging.getLogger("tautolog.registry")


class SchemaFiles:
    """The copies in these data directories."""

    def __init__(self, nodes: Sequence[Path]) -> None:
        self._paths = [node / SCHEMAS / "schemas.json" for node in nodes]
        self._revision = 0
        self._sizes: dict[Path, int] = {}
        """Of the copies that end with the latest revision. One with another size was overwritten, as by a restore."""
        self._needs_merge = False

    def load(self, store: Store) -> None:
        """Fill an empty store. Raises `ValueError` for a damaged copy, because it may have schemas that the others lack."""
        copies = [_read(path) for path in self._paths]
        newest = max(copies, key=lambda copy: copy.revision)
        self._revision = newest.revision
        for change in newest.changes:
            change.apply(store)
        store.commit()
        self._needs_merge = any(copy.has_lines or copy.revision < self._revision for copy in copies)
        self.merge(store)

    def save(self, store: Store) -> None:
        """Make the changes of the store durable. Raises `OSError`, and undoes them, if no copy was written.

        So a broker with a failed disk does not stop the registry.
        """
        levels = store.levels
        change = _Change(
            self._revision + 1, store.versions.changes(), levels.chosen.changes(), levels.normalize.changes()
        )
        if change.versions or change.levels or change.normalize:
            self._revision = change.revision
            try:
                self._write(store, change.line())
            except OSError:
                store.roll_back()
                raise
        store.commit()

    def merge(self, store: Store) -> None:
        """Leave each copy as one document."""
        if self._needs_merge:
            with suppress(OSError):  # it is in the log, and the copies still have each acknowledged change
                self._write(store, None)

    def _write(self, store: Store, line: bytes | None) -> None:
        """Append the line to the current copies, and replace the others. Without a line, replace all."""
        document = cache(lambda: _document(store, self._revision))
        sizes, self._sizes = self._sizes, {}
        failures = []
        for path in self._paths:
            try:
                if line is not None and path.exists() and path.stat().st_size == sizes.get(path):
                    _append(path, line)
                    self._sizes[path] = sizes[path] + len(line)
                else:
                    _replace(path, document())
                    self._sizes[path] = len(document())
            except OSError as error:
                _log.warning(
                    "the schema registry cannot save its schemas in %s: %s; check the disk", path, error.strerror
                )
                failures.append(error)
        self._needs_merge = line is not None or bool(failures)
        if not self._sizes:
            raise failures[0]


class _Change(NamedTuple):
    """The rows that one revision has put into the tables of a store. None removes a row."""

    revision: int
    versions: Sequence[tuple[tuple[str, int], Version | None]]
    levels: Sequence[tuple[str, str | None]]
    normalize: Sequence[tuple[str, bool | None]]

    def apply(self, store: Store) -> None:
        for place, version in self.versions:
            store.versions.put(place, version)
        for subject, level in self.levels:
            store.levels.chosen.put(subject, level)
        for subject, flag in self.normalize:
            store.levels.normalize.put(subject, flag)

    def line(self) -> bytes:
        versions = [(*place, version and _fields(version)) for place, version in self.versions]
        return json.dumps(self._asdict() | {"versions": versions}).encode() + b"\n"


class _Copy(NamedTuple):
    """The document is the first of the `changes`. `has_lines` also counts an incomplete line."""

    changes: list[_Change]
    has_lines: bool

    @property
    def revision(self) -> int:
        return self.changes[-1].revision if self.changes else 0


def _read(path: Path) -> _Copy:
    try:
        text = path.read_bytes().decode("utf-8-sig").lstrip()
        document, end = json.JSONDecoder().raw_decode(text)
        lines = [line for line in text[end:].splitlines(keepends=True) if line.strip()]
        has_lines = bool(lines)
        if lines and ("\0" in lines[-1] or not lines[-1].endswith("\n")):
            _log.warning("the schema registry drops the incomplete last line of %s", path)
            lines.pop()
        return _Copy(list(_changes(document, lines)), has_lines)
    except FileNotFoundError:
        return _Copy([], has_lines=False)
    except (ValueError, KeyError, TypeError) as error:
        advice = "restore it, or move it away to start without it"
        raise ValueError(f"{path} cannot be read ({error}): {advice}") from None


def _changes(document: dict[str, Any], lines: list[str]) -> Iterator[_Change]:
    if document["format"] not in (1, FORMAT):
        raise ValueError("it was written by a newer Tautolog")
    versions = [_version(**fields) for fields in document["versions"]]
    levels = dict(document["levels"])
    if GLOBAL not in document.get("chosen", {}) and levels.get(GLOBAL) == DEFAULT:
        del levels[GLOBAL]
    normalize = dict(document.get("normalize", {}))
    places = [((version.subject, version.number), version) for version in versions]
    yield _Change(document["revision"], places, list(levels.items()), list(normalize.items()))
    for revision, line in enumerate(lines, document["revision"] + 1):
        change = _Change(**json.loads(line))
        if change.revision != revision:
            raise ValueError(f"revision {revision} is missing")
        rows: Any = change.versions
        yield change._replace(
            versions=[((subject, number), fields and _version(**fields)) for subject, number, fields in rows]
        )


def _document(store: Store, revision: int) -> bytes:
    document = {
        "format": FORMAT,
        "revision": revision,
        "levels": {GLOBAL: DEFAULT, **store.levels.chosen},
        "chosen": dict(store.levels.chosen),
        "normalize": dict(store.levels.normalize),
        "versions": [_fields(version) for version in store.versions.values()],
    }
    return json.dumps(document).encode() + b"\n"


def _append(path: Path, line: bytes) -> None:
    with path.open("ab") as file:
        file.write(line)
        file.flush()
        full_sync(file.fileno())


def _replace(path: Path, document: bytes) -> None:
    path.parent.mkdir(exist_ok=True)
    sync_name(path.parent)
    with path.with_suffix(".new").open("wb") as file:
        file.write(document)
        file.flush()
        full_sync(file.fileno())
    path.with_suffix(".new").replace(path)
    sync_name(path)


def _fields(version: Version) -> dict[str, Any]:
    """The file has the results of protoc, so that a start need not run it for each schema."""
    content = version.content._asdict() | {"fingerprint": version.content.fingerprint.hex}
    return version._asdict() | {"content": content}


def _version(content: dict[str, Any], **fields: Any) -> Version:
    content["references"] = tuple(Reference(*reference) for reference in content["references"])
    content["fingerprint"] = UUID(content["fingerprint"])
    return Version(content=Content(**content), **fields)
