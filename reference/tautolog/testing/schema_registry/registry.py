"""What a test does with its schema registry, on this machine and in the simulator."""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from graphlib import CycleError, TopologicalSorter
from typing import Any

from tautolog.registry import api
from tautolog.registry.errors import Refused
from tautolog.registry.store import Store, references_of
from tautolog_files import read_json


class SchemaRegistry:
    """A schema registry for tests. `url` is the value for `schema.registry.url`."""

    url: str

    def __init__(self, compatibility: str | None) -> None:
        self._store = Store(compatibility)
        self._lock = threading.Lock()

    def register(
        self,
        subject: str,
        schema: str | Mapping[str, Any] | Sequence[Any],
        format: str = "AVRO",  # noqa: A002  # Confluent's word
        *,
        references: Mapping[str, str] | None = None,
        id: int | None = None,  # noqa: A002  # same
    ) -> int:
        """Add a schema to a subject, without a compatibility check, and return its id.

        Args:
            subject: such as `orders-value`.
            schema: the schema text, or for Avro and JSON Schema also the parsed JSON.
            format: `AVRO`, `PROTOBUF` or `JSON`.
            references: the subject of each type, import or `$ref` that the schema needs. The latest version is used.
            id: the schema id that existing records use. By default, it is derived from the schema.

        """
        document = {
            "schema": schema if isinstance(schema, str) else json.dumps(schema),
            "schemaType": format,
            "references": [{"name": name, "subject": one, "version": -1} for name, one in (references or {}).items()],
        }
        with self._atomic():
            return self._store.add(subject, self._store.parse(document), id).id

    def load(self, path: str | os.PathLike[str]) -> None:
        """Add the schemas of another registry, with their ids and versions. The file contains its response to `GET /schemas`."""
        documents, fields = read_json(path), {"subject": str, "version": int, "id": int}
        if not isinstance(documents, list) or not all(
            isinstance(one, dict) and isinstance(one.get(name), kind)
            for one in documents
            for name, kind in fields.items()
        ):
            raise ValueError(f"{path}: expected a list of schemas with subject, version and id, as GET /schemas gives")
        place = ""
        try:
            needs = {(one["subject"], one["version"]): [ref[1:] for ref in references_of(one)] for one in documents}
            order = {name: rank for rank, name in enumerate(TopologicalSorter(needs).static_order())}
            with self._atomic():
                for one in sorted(documents, key=lambda one: order[one["subject"], one["version"]]):
                    place = f"version {one['version']} of {one['subject']}: "
                    guid = str(one.get("guid") or "")
                    content = self._store.parse(one, validate=False)  # its registry has accepted it
                    self._store.add(one["subject"], content, one["id"], one["version"], guid)
        except CycleError:
            raise ValueError(f"{path}: the references form a cycle") from None
        except Refused as error:
            raise ValueError(f"{path}: {place}{error}") from None

    def _atomic(self) -> AbstractContextManager[Any]:
        """No other thread uses the store in this block."""
        return self._lock

    def _respond(self, method: str, target: str, body: bytes | None) -> api.Response:
        with self._atomic():
            return api.respond(self._store, method, target, body)
