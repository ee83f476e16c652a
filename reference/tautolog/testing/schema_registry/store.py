"""The schemas and subjects of a registry.

The id of a schema follows from its content, and not from the order of the registrations. So two runs of a test give the same bytes,
also if two programs race to register their schemas.
"""

from __future__ import annotations

import hashlib
import json
from typing import Any, Final, NamedTuple
from uuid import UUID

from tautolog.client.schemas.registry import Schema
from tautolog.testing.schema_registry.errors import Code, Refused, unsupported
from tautolog.testing.schema_registry.formats import FORMATS, canonical

MOST_ID: Final = 2**31 - 1
LEVELS: Final = ("NONE", *(way + more for way in ("BACKWARD", "FORWARD", "FULL") for more in ("", "_TRANSITIVE")))


class Reference(NamedTuple):
    """`name` is what the schema calls the other one: a type of Avro, an import of Protobuf, or a `$ref`."""

    name: str
    subject: str
    version: int


class Content(NamedTuple):
    """A valid schema. All its spellings have the same `fingerprint`."""

    format: str
    text: str
    references: tuple[Reference, ...]
    canonical: str
    fingerprint: UUID


class Version(NamedTuple):
    """A schema in a subject."""

    subject: str
    number: int
    id: int
    guid: str
    content: Content


class Store:
    """Each method raises `Refused` for what is missing or invalid. Nothing is ever deleted."""

    def __init__(self) -> None:
        self.versions: list[Version] = []
        self.levels: dict[str, str] = {"": "BACKWARD"}
        """The level of compatibility of each subject that has its own. The empty name has the default, which is Confluent's."""
        self._canonical: dict[tuple[str, ...], str] = {}
        """Each start of a program registers its schemas again, and protoc is slow."""

    def of_subject(self, subject: str) -> list[Version]:
        """The versions of a subject, from the oldest on."""
        found = sorted((one for one in self.versions if one.subject == subject), key=lambda one: one.number)
        if not found:
            raise Refused(Code.NO_SUBJECT, f"Subject '{subject}' not found.")
        return found

    def version(self, subject: str, number: int) -> Version:
        """One version of a subject. The latest is -1."""
        for one in reversed(self.of_subject(subject)):
            if number in (one.number, -1):
                return one
        raise Refused(Code.NO_VERSION, f"Version {number} not found.")

    def with_id(self, name: str) -> list[Version]:
        """The versions whose schema has this id or GUID."""
        found = [one for one in self.versions if name in (str(one.id), one.guid)]
        if not found:
            raise Refused(Code.NO_SCHEMA, f"Schema {name} not found")
        return found

    def look_up(self, subject: str, content: Content) -> Version:
        """The latest version of a subject that has this schema."""
        for one in reversed(self.of_subject(subject)):
            if one.content.fingerprint == content.fingerprint:
                return one
        raise Refused(Code.NO_SCHEMA, "Schema not found")

    def set_level(self, subject: str, level: object) -> None:
        """Set the level of compatibility."""
        if str(level).upper() not in LEVELS:
            raise Refused(
                Code.INVALID_COMPATIBILITY, f"Invalid compatibility level {level}: choose {', '.join(LEVELS)}"
            )
        self.levels[subject] = str(level).upper()

    def parse(self, document: dict[str, Any]) -> Content:
        """Read a schema in the form of the REST interface. Its references must be registered."""
        for name in ("metadata", "ruleSet", "schemaTagsToAdd", "schemaTagsToRemove"):
            if document.get(name):
                raise unsupported(f"the field {name}")
        kind, text = document.get("schemaType") or "AVRO", document.get("schema")
        if kind not in FORMATS:
            raise Refused(Code.INVALID_SCHEMA, f"Invalid schema type {kind}: choose {', '.join(FORMATS)}")
        if not isinstance(text, str) or not text.strip():
            raise Refused(Code.INVALID_SCHEMA, "Empty schema")
        named = {one.name: self._referenced(one) for one in references_of(document)}
        references = tuple(Reference(name, one.subject, one.number) for name, one in named.items())
        texts = self._texts(references, {})
        key = (kind, text, *(part for pair in texts.items() for part in pair))
        if key not in self._canonical:
            self._canonical[key] = canonical(Schema(kind, text, texts))
        others = sorted((name, one.subject, one.content.fingerprint.hex) for name, one in named.items())
        digest = hashlib.sha256(json.dumps([kind, self._canonical[key], others]).encode()).digest()
        return Content(kind, text, references, self._canonical[key], UUID(bytes=digest[:16]))

    def _referenced(self, reference: Reference) -> Version:
        try:
            return self.version(reference.subject, reference.version)
        except Refused as error:
            raise Refused(Code.INVALID_SCHEMA, f"Invalid reference {reference.name}: {error}") from None

    def _texts(self, references: tuple[Reference, ...], found: dict[str, str]) -> dict[str, str]:
        """Add the texts of these references to `found`, each after its own references."""
        for one in references:
            if one.name not in found:
                content = self._referenced(one).content
                self._texts(content.references, found)[one.name] = content.text
        return found

    def register(self, subject: str, content: Content) -> Version:
        """Register a schema for a client. A real registry might refuse it as incompatible, so this one does not pass it unchecked."""
        known = {one.content.fingerprint for one in self.versions if one.subject == subject}
        level = self.levels.get(subject, self.levels[""])
        if known and content.fingerprint not in known and level != "NONE":
            advice = 'schema_registry(compatibility="NONE"), or tautolog test --schema-compatibility NONE'
            raise unsupported(
                f"checks of compatibility, which a new version of {subject} needs at the level {level}. "
                f"To accept it unchecked, set the level NONE: {advice}"
            )
        return self.add(subject, content)

    def add(
        self, subject: str, content: Content, schema_id: int | None = None, number: int | None = None, guid: str = ""
    ) -> Version:
        """Add a version, unless the subject has it. The other arguments keep what another registry has chosen."""
        if not subject or not subject.isprintable():
            raise Refused(Code.INVALID_SUBJECT, f"The subject {subject!r} is not valid")
        if subject.startswith(":."):
            raise unsupported(f"contexts, as in {subject}")
        for name, given in (("id", schema_id), ("version", number)):
            if given is not None and not (type(given) is int and 0 < given <= MOST_ID):
                raise Refused(Code.BAD_REQUEST, f"{name}={given!r}: expected a number from 1 to {MOST_ID}")
        same = [one for one in self.versions if one.content.fingerprint == content.fingerprint]
        same = [one for one in same if schema_id in (None, one.id)]
        for one in reversed(same):
            if one.subject == subject and number in (None, one.number):
                return one
        taken = {one.id for one in self.versions}
        if same:
            schema_id, guid, content = same[0].id, same[0].guid, same[0].content
        elif schema_id in taken:
            raise Refused(Code.NOT_PERMITTED, f"Another schema has the id {schema_id}")
        elif schema_id is None:
            schema_id = content.fingerprint.int % MOST_ID + 1
            while schema_id in taken:
                schema_id = schema_id % MOST_ID + 1
        numbers = [one.number for one in self.versions if one.subject == subject]
        if number in numbers:
            raise Refused(Code.NOT_PERMITTED, f"Another schema is version {number} of {subject}")
        number = number or max(numbers, default=0) + 1
        self.versions.append(Version(subject, number, schema_id, guid or str(content.fingerprint), content))
        return self.versions[-1]


def references_of(document: dict[str, Any]) -> list[Reference]:
    """The references of a schema in the form of the REST interface."""
    given = document.get("references") or []
    if isinstance(given, list) and all(isinstance(one, dict) for one in given):
        found = [Reference(one.get("name"), one.get("subject"), one.get("version")) for one in given]
        if all(tuple(map(type, one)) == (str, str, int) for one in found):
            return found
    raise Refused(Code.INVALID_SCHEMA, "Invalid references: each needs a name, a subject and a version")
