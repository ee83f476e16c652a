"""The REST interface of the registry: a request goes in, and a response comes out.

It refuses each route, parameter and field that it does not know, because a test must not pass on a setting that had no effect.
"""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, unquote

from tautolog.testing.schema_registry.errors import Code, Refused, unsupported
from tautolog.testing.schema_registry.formats import FORMATS
from tautolog.testing.schema_registry.store import MOST_ID, Content, Store, Version

MOST_BYTES: Final = 16 << 20
_PARAMETERS: Final = frozenset({"format", "subjectPrefix", "offset", "limit", "defaultToGlobal"})
_ALWAYS_MET: Final = frozenset({"normalize", "deleted", "subject", "resourceType", "associationType"})
"""Each schema is normalized, none is deleted, `subject` only chooses a context, and there are no associations to filter."""


class Response(NamedTuple):
    """A response of HTTP. `status` has the number and its phrase."""

    status: str
    headers: list[tuple[str, str]]
    body: bytes


def body_size(length: str | None, encoding: str | None) -> int | None:
    """How many bytes follow the headers Content-Length and Transfer-Encoding. None if the registry does not read such a body."""
    length = length or "0"
    return (
        int(length) if not encoding and length.isdecimal() and len(length) < 10 and int(length) <= MOST_BYTES else None
    )


def respond(store: Store, method: str, target: str, body: bytes | None) -> Response:
    """Serve a request. `target` has the path and the query as the client has sent them. `body` is None if it was not read.

    >>> respond(Store(), "GET", "/schemas/ids/7", b"").body
    b'{"error_code": 40403, "message": "Schema 7 not found"}'
    """
    try:
        if body is None:
            raise unsupported(f"a body without Content-Length, or with more than {MOST_BYTES} bytes")
        status, document = HTTPStatus.OK, _route(store, method, target, body)
    except Refused as error:
        status, document = HTTPStatus(int(str(error.code)[:3])), {"error_code": error.code, "message": str(error)}
    data = document if isinstance(document, bytes) else json.dumps(document).encode()
    headers = [("Content-Type", "application/vnd.schemaregistry.v1+json"), ("Content-Length", str(len(data)))]
    return Response(f"{status.value} {status.phrase}", headers, data)


def _route(store: Store, method: str, target: str, body: bytes) -> Any:
    path, _, rest = target.partition("?")
    query = {name: value for name, value in parse_qsl(rest) if value.lower() != "false"}
    if unknown := sorted(query.keys() - _PARAMETERS - _ALWAYS_MET):
        raise unsupported(f"the parameter {unknown[0]}")
    match method, *(unquote(part) for part in path.split("/") if part):
        case ("GET",):
            return {}
        case "POST", "subjects", subject, "versions":
            one = store.register(subject, _content(store, body))
            return {"id": one.id, "guid": one.guid, "version": one.number}
        case "POST", "subjects", subject:
            store.of_subject(subject)
            return _version(store.look_up(subject, _content(store, body)), query)
        case "GET", "subjects":
            return _page(_subjects(store.versions, query), query)
        case "GET", "subjects", subject, "versions":
            return _page([one.number for one in store.of_subject(subject)], query)
        case "GET", "subjects", subject, "versions", number:
            return _version(store.version(subject, _number(number)), query)
        case "GET", "subjects", subject, "versions", number, "schema":
            return _schema(store.version(subject, _number(number)), query)["schema"].encode(errors="replace")
        case "GET", "schemas":
            subjects = _subjects(store.versions, query)
            return _page([_version(one, query) for subject in subjects for one in store.of_subject(subject)], query)
        case "GET", "schemas", "types":
            return FORMATS
        case "GET", "schemas", "ids" | "guids", name:
            return _schema(store.with_id(name)[0], query)
        case "GET", "schemas", "ids", name, "schema":
            return _schema(store.with_id(name)[0], query)["schema"].encode(errors="replace")
        case "GET", "schemas", "ids", name, "subjects":
            return _page(_subjects(store.with_id(name), query), query)
        case "GET", "schemas", "ids", name, "versions":
            return _page([{"subject": one.subject, "version": one.number} for one in store.with_id(name)], query)
        case "GET", "associations", "resources", _, _:  # a serializer asks this first, to choose its subject
            return []
        case "GET", "config", *subjects if len(subjects) < 2:
            subject = "".join(subjects)
            if subject not in store.levels and "defaultToGlobal" not in query:
                raise Refused(Code.NO_COMPATIBILITY, f"Subject '{subject}' has no compatibility level of its own")
            return {"compatibilityLevel": store.levels.get(subject, store.levels[""])}
        case "PUT", "config", *subjects if len(subjects) < 2:
            subject = "".join(subjects)
            store.set_level(subject, _document(body, "compatibility").get("compatibility"))
            return {"compatibility": store.levels[subject]}
        case _, "compatibility", *_:
            raise unsupported("checks of compatibility")
    raise unsupported(f"{method} {path}")


def _document(body: bytes, *fields: str) -> dict[str, Any]:
    try:
        document = json.loads(body)
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict):
        raise Refused(Code.BAD_REQUEST, "The body is no JSON object")
    for name, value in document.items():
        if name not in fields and value and value != -1:  # clients write "no id" and "the next version" as 0 or -1
            raise unsupported(f"the field {name}")
    return document


def _content(store: Store, body: bytes) -> Content:
    return store.parse(_document(body, "schema", "schemaType", "references"))


def _number(text: str) -> int:
    if text in {"latest", "-1"}:
        return -1
    if not (text.isdecimal() and len(text) <= 10 and 0 < int(text) <= MOST_ID):
        raise Refused(Code.INVALID_VERSION, f"Invalid version {text}: expected 'latest', or 1 to {MOST_ID}")
    return int(text)


def _subjects(versions: list[Version], query: dict[str, str]) -> list[str]:
    prefix = query.get("subjectPrefix", "").removeprefix(":*:")  # this stands for all contexts
    return sorted({one.subject for one in versions if one.subject.startswith(prefix)})


def _page(items: list[Any], query: dict[str, str]) -> list[Any]:
    try:
        offset, limit = int(query.get("offset", 0)), int(query.get("limit", -1))
    except ValueError:
        raise Refused(Code.BAD_REQUEST, "offset and limit must be numbers") from None
    return items[max(offset, 0) :][: limit if limit > 0 else None]


def _schema(version: Version, query: dict[str, str]) -> dict[str, Any]:
    content, form = version.content, query.get("format", "default")
    if form not in {"default", "serialized"}:
        raise unsupported(f"the format {form}")
    found: dict[str, Any] = {
        "guid": version.guid,
        "schema": content.canonical if (content.format, form) == ("PROTOBUF", "serialized") else content.text,
    }
    if content.format != "AVRO":
        found["schemaType"] = content.format
    if content.references:
        found["references"] = [one._asdict() for one in content.references]
    return found


def _version(version: Version, query: dict[str, str]) -> dict[str, Any]:
    return {"subject": version.subject, "version": version.number, "id": version.id, **_schema(version, query)}
