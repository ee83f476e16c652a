"""Keeps the schemas of `tautolog serve --registry` beside the records that need them.

The data directory of each broker has a whole copy. So the schemas move and end with the data, and survive a replaced disk as replicated
records do. Each change has a higher revision, and a start takes the copy with the highest one.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from uuid import UUID

from tautolog.common.durable import full_sync, sync_name
from tautolog.net.disk.directory import SCHEMAS
from tautolog.registry.levels import Levels
from tautolog.registry.store import Content, Reference, Store, Version

FORMAT = 2
"""Format 1 is the same without the metadata of schemas."""
_log = logging.getLogger("tautolog.registry")


class SchemaFiles:
    """The copies in these data directories."""

    def __init__(self, nodes: Sequence[Path]) -> None:
        self._paths = [node / SCHEMAS / "schemas.json" for node in nodes]
        self._revision = 0

    def load(self, store: Store) -> None:
        """Fill an empty store. Raises `ValueError` for a damaged copy, because it may have schemas that the others lack."""
        revisions = []
        for path in self._paths:
            try:
                document = json.loads(path.read_bytes())
                if document["format"] not in (1, FORMAT):
                    raise ValueError("it was written by a newer Tautolog")  # noqa: TRY301  # it gets the same prefix as the others
                versions = [_version(**fields) for fields in document["versions"]]
                if document["revision"] > self._revision:
                    self._revision, store.versions = document["revision"], versions
                    store.levels = Levels(document["levels"], document.get("chosen", {}), document.get("normalize", {}))
                revisions.append(document["revision"])
            except FileNotFoundError:
                revisions.append(0)
            except (ValueError, KeyError, TypeError) as error:
                advice = "restore it, or move it away to start without it"
                raise ValueError(f"{path} cannot be read ({error}): {advice}") from None
        if min(revisions) < self._revision:
            self.save(store)

    def save(self, store: Store) -> None:
        """Replace all copies durably. Raises `OSError` if none was written; a broker with a failed disk does not stop the registry."""
        self._revision += 1
        document = {
            "format": FORMAT,
            "revision": self._revision,
            "levels": store.levels.reported,
            "chosen": store.levels.chosen,
            "normalize": store.levels.normalize,
        }
        # Each registration writes the whole file, and with `indent` Python would take its slow encoder.
        data = json.dumps(document | {"versions": [_fields(version) for version in store.versions]}).encode()
        failures = []
        for path in self._paths:
            try:
                _replace(path, data)
            except OSError as error:
                _log.warning(
                    "the schema registry cannot save its schemas in %s: %s; check the disk", path, error.strerror
                )
                failures.append(error)
        if len(failures) == len(self._paths):
            raise failures[0]


def _replace(path: Path, data: bytes) -> None:
    path.parent.mkdir(exist_ok=True)
    sync_name(path.parent)
    with path.with_suffix(".new").open("wb") as file:
        file.write(data)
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
