"""The schemas and subjects of a registry.

The id of a schema follows from its content, and not from the order of the registrations. So two runs of a test give the same bytes,
also if two programs race to register their schemas.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import quote
from uuid import UUID

from tautolog.client.schemas.registry import Schema
from tautolog.registry import avro_schemas
from tautolog.registry.errors import CannotCheck, Code, Refused, unsupported
from tautolog.registry.formats import FORMATS, read, without_comments
from tautolog.registry.levels import DEFAULT, GLOBAL, Levels
from tautolog.registry.tables import Table

MOST_ID: Final = 2**31 - 1
Metadata = Mapping[str, object]


class Reference(NamedTuple):
    """`name` is what the schema calls the other one: a type of Avro, an import of Protobuf, or a `$ref`."""

    name: str
    subject: str
    version: int


class Content(NamedTuple):
    """A valid schema. All its spellings have the same `fingerprint`. `source` is as it was registered, and `text` as clients get it.

    As with Confluent, other `metadata` makes another schema, because clients get the metadata by the id.
    """

    format: str
    source: str
    text: str
    references: tuple[Reference, ...]
    canonical: str
    fingerprint: UUID
    metadata: Metadata | None = None

    def has_schema_of(self, other: Content) -> bool:
        """Whether they differ at most in their metadata."""
        return self.fingerprint == other.fingerprint or (
            (self.format, self.canonical, {*self.references}) == (other.format, other.canonical, {*other.references})
        )


class Version(NamedTuple):
    """A schema in a subject. After a soft deletion, only its id still finds it, because records may have this id."""

    subject: str
    number: int
    id: int
    guid: str
    content: Content
    deleted: bool = False


def _terms(version: Version) -> list[tuple[str, object]]:
    content = version.content
    return [
        ("subject", version.subject),
        ("id", str(version.id)),
        ("guid", version.guid),
        ("fingerprint", content.fingerprint),
        ("canonical", content.canonical),
    ]


class Store:
    """Each method raises `Refused` for what is missing or invalid.

    It enforces the level that it reports. It cannot check JSON Schema, so such a subject has the level NONE by default,
    and refuses new versions at any other level.
    """

    def __init__(self, level: str | None = None) -> None:
        self.versions: Table[tuple[str, int], Version] = Table(_terms)
        """By subject and number."""
        self.levels = Levels()
        self._read: dict[tuple[str, ...], tuple[str, str]] = {}
        """Each start of a program registers its schemas again, and protoc is slow."""
        self._first_level = level
        self.reset_config(GLOBAL)

    def commit(self) -> None:
        """Note that the changes are stored."""
        for table in (self.versions, self.levels.chosen, self.levels.normalize):
            table.commit()

    def roll_back(self) -> None:
        """Undo the changes since the last `commit`."""
        for table in (self.versions, self.levels.chosen, self.levels.normalize):
            table.roll_back()

    def level(self, subject: str) -> str:
        """The level that a new version of the subject must meet."""
        if chosen := self.levels.chosen_for(subject):
            return chosen
        earlier = self._live(subject)
        return "NONE" if earlier and earlier[-1].content.format == "JSON" else DEFAULT

    def reset_config(self, subject: str) -> None:
        """The whole registry returns to the level that its test has chosen, so that a client's cleanup does not end the checks."""
        self.levels.reset(subject)
        if subject == GLOBAL and self._first_level is not None:
            self.levels.choose(GLOBAL, self._first_level)

    def listed(self, *, deleted: bool = False) -> list[Version]:
        """All versions. Here and below, `deleted` includes those after a soft deletion."""
        return [version for version in self.versions.values() if deleted or not version.deleted]

    def of_subject(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """The versions of a subject, from the oldest on."""
        found = [version for version in self.versions.having(("subject", subject)) if deleted or not version.deleted]
        found.sort(key=lambda version: version.number)
        if not found:
            raise Refused(Code.NO_SUBJECT, f"Subject '{subject}' not found.")
        return found

    def version(self, subject: str, number: int, *, deleted: bool = False) -> Version:
        """One version of a subject. The latest is -1."""
        for one in reversed(self.of_subject(subject, deleted=deleted and number != -1)):
            if number in (one.number, -1):
                return one
        raise Refused(Code.NO_VERSION, f"Version {number} not found.")

    def with_id(self, name: str) -> list[Version]:
        """The versions whose schema has this id or GUID."""
        found = [*self.versions.having(("id", name)), *self.versions.having(("guid", name))]
        if not found:
            raise Refused(Code.NO_SCHEMA, f"Schema {name} not found")
        return found

    def look_up(self, subject: str, content: Content, *, deleted: bool = False) -> Version:
        """The latest version of a subject that has this schema."""
        if found := _find(self.of_subject(subject, deleted=deleted), content):
            return found
        raise Refused(Code.NO_SCHEMA, "Schema not found")

    def with_properties(self, subject: str, wanted: dict[str, str], *, deleted: bool = False) -> Version:
        """The latest version of a subject whose metadata has these properties."""
        for version in reversed(self.of_subject(subject, deleted=deleted)):
            properties = (version.content.metadata or {}).get("properties")
            if isinstance(properties, dict) and wanted.items() <= properties.items():
                return version
        raise Refused(Code.NO_SCHEMA, "Schema not found")

    def referring(self, target: Version) -> list[Version]:
        """The versions that have a reference to this one."""
        place = target.subject, target.number
        return [version for version in self.listed() if any(place == ref[1:] for ref in version.content.references)]

    def delete(self, subject: str, number: int | None, *, permanent: bool) -> list[int]:
        """Delete one version, or with None all, and return their numbers. As with Confluent, a soft deletion must come first."""
        whole = number is None
        chosen = (
            self.of_subject(subject, deleted=True) if number is None else [self.version(subject, number, deleted=True)]
        )
        name = f"Subject '{subject}'" if whole else f"Subject '{subject}' Version {chosen[0].number}"
        live = [version for version in chosen if not version.deleted]
        if permanent and live:
            code = Code.SUBJECT_NOT_DELETED if whole else Code.VERSION_NOT_DELETED
            raise Refused(code, f"{name} was not deleted first before being permanently deleted")
        if not permanent and not live:
            raise Refused(Code.SUBJECT_DELETED if whole else Code.VERSION_DELETED, f"{name} was soft deleted")
        if any(other not in chosen for version in chosen for other in self.referring(version)):
            raise Refused(Code.REFERENCED, f"One or more references exist to {name}")
        for version in chosen:
            self.versions.put((subject, version.number), None if permanent else version._replace(deleted=True))
        if not self._live(subject):
            self.levels.reset(subject)
        return [version.number for version in (chosen if permanent else live)]

    def parse(self, document: dict[str, Any], *, validate: bool = True) -> Content:
        """Read a schema in the form of the REST interface. Its references must be registered.

        A stored schema is not validated again, because programs register their schemas at each start, and older releases accepted more.
        """
        for name in ("ruleSet", "schemaTagsToAdd", "schemaTagsToRemove"):
            if is_set(document.get(name)):
                raise unsupported(f"the field {name}")
        kind, text = document.get("schemaType") or "AVRO", document.get("schema")
        if kind not in FORMATS:
            raise Refused(Code.INVALID_SCHEMA, f"Invalid schema type {kind}: choose {', '.join(FORMATS)}")
        if not isinstance(text, str) or not text.strip():
            raise Refused(Code.INVALID_SCHEMA, "Empty schema")
        text = without_comments(text) if kind == "AVRO" else text
        named = {one.name: self._referenced(one) for one in references_of(document)}
        references = tuple(Reference(name, one.subject, one.number) for name, one in named.items())
        texts = {name: content.source for name, content in self._needed(references, {}).items()}
        key = (kind, text, *(part for pair in texts.items() for part in pair))
        if key not in self._read:
            self._read[key] = read(Schema(kind, text, texts))
        shown, canonical = self._read[key]
        others = sorted((name, one.subject, one.content.fingerprint.hex) for name, one in named.items())
        metadata = _metadata_of(document)
        identity = [kind, canonical, others, *([metadata] if metadata else [])]
        digest = hashlib.sha256(json.dumps(identity, sort_keys=True).encode()).digest()
        content = Content(kind, text, shown, references, canonical, UUID(bytes=digest[:16]), metadata)
        similar = self.versions.having(("canonical", canonical))
        if validate and kind == "AVRO" and not any(content.has_schema_of(stored.content) for stored in similar):
            avro_schemas.validate(text, canonical)
        return content

    def _referenced(self, reference: Reference, *, deleted: bool = False) -> Version:
        try:
            return self.version(reference.subject, reference.version, deleted=deleted)
        except Refused as error:
            raise Refused(Code.INVALID_SCHEMA, f"Invalid reference {reference.name}: {error}") from None

    def _needed(
        self, references: tuple[Reference, ...], found: dict[str, Content], *, deleted: bool = False
    ) -> dict[str, Content]:
        """Add the schemas of these references to `found`, each after its own references."""
        for reference in references:
            if reference.name not in found:
                content = self._referenced(reference, deleted=deleted).content
                self._needed(content.references, found, deleted=deleted)[reference.name] = content
        return found

    def _live(self, subject: str) -> list[Version]:
        versions = self.versions.having(("subject", subject))
        return self.of_subject(subject) if any(not version.deleted for version in versions) else []

    def incompatibilities(self, subject: str, content: Content, number: int | None = None) -> list[str]:
        """Say why a schema is not compatible with this version, or with those that the level names.

        Raises `CannotCheck`, also for JSON Schema at its default level, because a script that asks wants a check.
        """
        level = self.levels.chosen_for(subject) or DEFAULT
        earlier = self._live(subject)
        if number is not None and number != -1:
            earlier = [version for version in earlier if version.number == number]
            if not earlier:
                raise Refused(Code.NO_VERSION, f"Version {number} not found.")
        elif number == -1 or not level.endswith("_TRANSITIVE"):
            earlier = earlier[-1:]
        problems: list[str] = []
        unknown = None
        for version in reversed(earlier) if level != "NONE" else ():
            try:
                problems += self._compare(content, version, level)
            except CannotCheck as error:
                unknown = error
        if unknown is not None and not problems:
            raise unknown
        return problems

    def _compare(self, content: Content, version: Version, level: str) -> Iterator[str]:
        if content.has_schema_of(version.content):
            return
        if content.format != version.content.format:
            yield f"the new schema is {content.format}, but version {version.number} is {version.content.format}"
            return
        read_problem = _check_of(content.format)
        try:
            new, old = (
                [part.canonical for part in (schema, *self._needed(schema.references, {}, deleted=True).values())]
                for schema in (content, version.content)
            )
        except Refused:  # release 0.6 could store that
            raise CannotCheck("a stored schema that refers to a deleted version") from None
        if not level.startswith("FORWARD") and (problem := read_problem(new, old)):
            yield f"the new schema cannot read the data of version {version.number}: {problem}"
        if not level.startswith("BACKWARD") and (problem := read_problem(old, new)):
            yield f"version {version.number} cannot read the data of the new schema: {problem}"

    def register(self, subject: str, content: Content) -> Version:
        """Register a schema for a client."""
        self._renew_references(content)
        earlier = self._live(subject)
        if known := _find(earlier, content):
            return known
        if earlier and self.level(subject) != "NONE":
            self._enforce_level(subject, content)
        return self.add(subject, content)

    def _renew_references(self, content: Content) -> None:
        """A referenced schema gets a new number if it is deleted and registered again, but the schemas that use it keep their ids.

        With the old number, a client that asks for such an id would find no version, or another schema.
        """
        if not content.references:
            return
        for version in list(self.versions.having(("fingerprint", content.fingerprint))):
            if {*version.content.references} != {*content.references}:
                renewed = version.content._replace(references=content.references)
                self.versions.put((version.subject, version.number), version._replace(content=renewed))

    def _enforce_level(self, subject: str, content: Content) -> None:
        level = self.level(subject)
        try:
            problems = self.incompatibilities(subject, content)
        except CannotCheck as error:
            raise unsupported(
                f"checks of compatibility for {error}, which a new version of {subject} needs at the level {level}. "
                f'To accept it unchecked, send {{"compatibility": "NONE"}} with PUT /config/{quote(subject, safe="")}'
            ) from None
        if problems:
            text = f'Schema being registered is incompatible with an earlier schema for subject "{subject}"'
            raise Refused(Code.INCOMPATIBLE, f"{text} at the level {level}, details: {'; '.join(problems)}")

    def add(
        self, subject: str, content: Content, schema_id: int | None = None, number: int | None = None, guid: str = ""
    ) -> Version:
        """Add a version, unless the subject has it. The other arguments keep what another registry has chosen."""
        if not subject or not subject.isprintable():
            raise Refused(
                Code.INVALID_SUBJECT, f"The subject {subject!r} is not valid: use one or more printable characters"
            )
        if subject.startswith(":."):
            raise unsupported(f"contexts, as in {subject}")
        for name, given in (("id", schema_id), ("version", number)):
            if given is not None and not (type(given) is int and 0 < given <= MOST_ID):
                raise Refused(Code.BAD_REQUEST, f"{name}={given!r}: expected a number from 1 to {MOST_ID}")
        self._renew_references(content)
        own = self.versions.having(("subject", subject))

        def is_same(version: Version) -> bool:
            return version.content.fingerprint == content.fingerprint and schema_id in (None, version.id)

        for version in reversed(list(own)):
            if is_same(version) and number in (None, version.number) and not version.deleted:
                return version
        same = next(filter(is_same, self.versions.having(("fingerprint", content.fingerprint))), None)
        if same is not None:
            schema_id, guid, content = same.id, same.guid, same.content
        elif schema_id is None:
            schema_id = content.fingerprint.int % MOST_ID + 1
            while self.versions.having(("id", str(schema_id))):
                schema_id = schema_id % MOST_ID + 1
        elif self.versions.having(("id", str(schema_id))):
            raise Refused(Code.NOT_PERMITTED, f"Another schema has the id {schema_id}")
        numbers = [version.number for version in own]
        if number in numbers:
            raise Refused(Code.NOT_PERMITTED, f"Another schema is version {number} of {subject}")
        number = number or max(numbers, default=0) + 1
        added = Version(subject, number, schema_id, guid or str(content.fingerprint), content)
        self.versions.put((subject, number), added)
        return added


def _check_of(schema_format: str) -> Callable[[list[str], list[str]], str | None]:
    """The function that says why one schema cannot read the data of another. Raises `CannotCheck`."""
    if schema_format == "AVRO":
        return avro_schemas.read_problem
    if schema_format == "PROTOBUF":
        from tautolog.registry import protobuf_compatibility  # noqa: PLC0415  # only Protobuf needs the extra

        return protobuf_compatibility.read_problem
    raise CannotCheck(f"{schema_format} schemas")


def _find(versions: list[Version], content: Content) -> Version | None:
    """The last version with this schema. A serializer knows no metadata, so a schema without any also finds a version that has some."""
    found = [version for version in versions if version.content.fingerprint == content.fingerprint]
    if not found and content.metadata is None:
        found = [version for version in versions if version.content.has_schema_of(content)]
    return found[-1] if found else None


def _metadata_of(document: dict[str, Any]) -> Metadata | None:
    """The parts of the metadata that are not empty. As with Confluent, its lists are sorted sets, and its values are strings."""

    def text(value: object) -> str:
        if isinstance(value, dict | list):
            raise TypeError
        return value if isinstance(value, str) else json.dumps(value)

    def texts(values: object) -> list[str]:
        if not isinstance(values, list):
            raise TypeError
        return sorted(set(map(text, values)))

    given = document.get("metadata") or {}
    try:
        parts = {
            "tags": {path: texts(tags) for path, tags in (given.get("tags") or {}).items()},
            "properties": {name: text(value) for name, value in (given.get("properties") or {}).items()},
            "sensitive": texts(given.get("sensitive") or []),
        }
    except (AttributeError, TypeError):
        form = '{"tags": {PATH: [TAG]}, "properties": {NAME: VALUE}, "sensitive": [NAME]}'
        raise Refused(Code.INVALID_SCHEMA, f"Invalid metadata: expected {form}") from None
    return {name: part for name, part in parts.items() if part} or None


def is_set(value: object) -> bool:
    """Whether a field of a request has a value. Clients write "none" as null, 0, -1, or an object with only such fields."""
    return any(map(is_set, value.values())) if isinstance(value, dict) else bool(value) and value != -1


def references_of(document: dict[str, Any]) -> list[Reference]:
    """The references of a schema in the form of the REST interface."""
    given = document.get("references") or []
    if isinstance(given, list) and all(isinstance(one, dict) for one in given):
        found = [Reference(one.get("name"), one.get("subject"), one.get("version")) for one in given]
        if all(tuple(map(type, one)) == (str, str, int) for one in found):
            return found
    raise Refused(Code.INVALID_SCHEMA, "Invalid references: each needs a name, a subject and a version")
