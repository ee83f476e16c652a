"""The REST interface of the registry: a request goes in, and a response comes out.

It refuses each route, parameter and field that has an effect in Confluent's registry and none here, because a test must not pass on a
setting that had no effect. It ignores those that Confluent's registry ignores, because clients send them: KafkaJS adds each field of a
reference to its request.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qs, parse_qsl, unquote

from tautolog.registry.errors import CannotCheck, Code, Refused, unsupported
from tautolog.registry.formats import FORMATS
from tautolog.registry.store import MOST_ID, Content, Store, Version, is_set

MOST_BYTES: Final = 16 << 20
_LACKING_PARAMETERS: Final = frozenset({"deletedOnly", "deleted_only", "findTags", "referenceFormat", "ruleType"})
_FLAGS: Final = frozenset({"deleted", "permanent", "latestOnly", "defaultToGlobal", "verbose"})
_ON: Final = frozenset({"true", "1", "yes", "on"})
_OFF: Final = frozenset({"false", "0", "no", "off", "none", "null", "undefined"})
_OF_JAVA: Final = "fetchMaxId"
"""Only Java's client sends this parameter. It gets a schema as it was registered: it reads each form, but does not count the entry type of
`map<K, V>` among the nested messages. So with a printed text it would take the index in a record for that of another message."""
_LACKING_CONFIGS: Final = (
    *("alias", "compatibilityGroup", "compatibilityPolicy", "validateFields", "validateRules"),
    *("defaultMetadata", "defaultRuleSet", "overrideMetadata", "overrideRuleSet"),
)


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
    if method == "HEAD":
        return respond(store, "GET", target, body)._replace(body=b"")
    try:
        if body is None:
            raise unsupported(f"a body without Content-Length or valid chunks, or with more than {MOST_BYTES} bytes")
        return _response(HTTPStatus.OK, _route(store, method, target, body))
    except Refused as error:
        return refusal(error)


def refusal(error: Refused) -> Response:
    """The response to a request that has failed."""
    return _response(HTTPStatus(int(str(error.code)[:3])), {"error_code": error.code, "message": str(error)})


def _response(status: HTTPStatus, document: Any) -> Response:
    data = document if isinstance(document, bytes) else json.dumps(document).encode()
    headers = [("Content-Type", "application/vnd.schemaregistry.v1+json"), ("Content-Length", str(len(data)))]
    return Response(f"{status.value} {status.phrase}", headers, data)


def _route(store: Store, method: str, target: str, body: bytes) -> Any:
    path, _, rest = target.partition("?")
    query = _query(rest)
    deleted, permanent = "deleted" in query, "permanent" in query
    match method, *(unquote(part) for part in path.split("/") if part):
        case ("GET" | "POST",):
            return {}
        case "POST", "subjects", subject, "versions":
            version = store.register(subject, _content(store, body))
            found = {"id": version.id, "guid": version.guid, "version": version.number}
            return found | _schema(version, query) if version.content.metadata else found
        case "POST", "subjects", subject:
            store.of_subject(subject, deleted=deleted)
            return _version(store.look_up(subject, _content(store, body), deleted=deleted), query)
        case "DELETE", "subjects", subject:
            return store.delete(subject, None, permanent=permanent)
        case "DELETE", "subjects", subject, "versions", number:
            return store.delete(subject, _number(number), permanent=permanent)[0]
        case "GET", "subjects":
            return _page(_subjects(store.listed(deleted=deleted), query), query)
        case "GET", "subjects", subject, "versions":
            return _page([version.number for version in store.of_subject(subject, deleted=deleted)], query)
        case "GET", "subjects", subject, "versions", number:
            return _version(store.version(subject, _number(number), deleted=deleted), query)
        case "GET", "subjects", subject, "versions", number, "schema":
            return _text(store.version(subject, _number(number), deleted=deleted), query)
        case "GET", "subjects", subject, "versions", number, "referencedby":
            referring = store.referring(store.version(subject, _number(number), deleted=True))
            return _page(sorted({version.id for version in referring}), query)
        case "GET", "subjects", subject, "metadata":
            return _version(store.with_properties(subject, _properties(rest), deleted=deleted), query)
        case "GET", "schemas":
            first = -1 if "latestOnly" in query else 0
            subjects = _subjects(store.listed(deleted=deleted), query)
            versions = [version for name in subjects for version in store.of_subject(name, deleted=deleted)[first:]]
            return _page([_version(version, query) for version in versions], query)
        case "GET", "schemas", "types":
            return FORMATS
        case "GET", "schemas", "ids" | "guids", name:
            return _schema(store.with_id(name)[0], query)
        case "GET", "schemas", "ids", name, "schema":
            return _text(store.with_id(name)[0], query)
        case "GET", "schemas", "ids", name, "subjects" | "versions" as wanted:
            versions = [version for version in store.with_id(name) if deleted or not version.deleted]
            places = [{"subject": version.subject, "version": version.number} for version in versions]
            return _page(_subjects(versions, query) if wanted == "subjects" else places, query)
        case "GET", "associations", "resources", _, _:  # a serializer asks this first, to choose its subject
            return []
        case "GET", "contexts":
            return ["."]
        case "GET", "mode", *subjects if len(subjects) < 2:
            return {"mode": "READWRITE"}
        case "PUT", "mode", *subjects if len(subjects) < 2:
            if (mode := str(_document(body, ()).get("mode")).upper()) != "READWRITE":
                raise unsupported(f"the mode {mode}")
            return {"mode": mode}
        case "DELETE", "mode", _:
            return {"mode": "READWRITE"}
        case "GET", "config", *subjects if len(subjects) < 2:
            subject = "".join(subjects)
            if not store.levels.has_config(subject) and "defaultToGlobal" not in query:
                raise Refused(Code.NO_COMPATIBILITY, f"Subject '{subject}' has no compatibility level of its own")
            return _config(store, subject)
        case "PUT", "config", *subjects if len(subjects) < 2:
            return _configure(store, "".join(subjects), _document(body, _LACKING_CONFIGS))
        case "DELETE", "config", *subjects if len(subjects) < 2:
            subject = "".join(subjects)
            if not store.levels.has_config(subject):
                raise Refused(Code.NO_SUBJECT, f"Subject '{subject}' not found.")
            config = _config(store, subject)
            store.reset_config(subject)
            return config
        case "POST", "compatibility", "subjects", subject, "versions", *numbers if len(numbers) < 2:
            try:
                problems = store.incompatibilities(subject, store.parse(_document(body, ())), *map(_number, numbers))
            except CannotCheck as error:  # python-schema-registry-client would take 422 for "incompatible"
                raise unsupported(f"checks of compatibility for {error}", Code.BAD_REQUEST) from None
            return {"is_compatible": not problems} | ({"messages": problems} if "verbose" in query else {})
    raise unsupported(f"{method} {path}")


def _query(text: str) -> dict[str, str]:
    """The parameters, without the flags that are off."""
    query = {}
    for name, value in parse_qsl(text):
        if name not in _FLAGS | _LACKING_PARAMETERS or value.strip().lower() not in _OFF:
            if name in _LACKING_PARAMETERS:
                raise unsupported(f"the parameter {name}")
            if name == "permanent" and value.strip().lower() not in _ON:
                raise Refused(Code.BAD_REQUEST, f"permanent={value}: expected true or false")
            query[name] = value
    return query


def _properties(query: str) -> dict[str, str]:
    keys, values = (parse_qs(query, keep_blank_values=True).get(name, []) for name in ("key", "value"))
    if len(keys) != len(values):
        raise Refused(Code.BAD_REQUEST, "Each key needs one value")
    return dict(zip(keys, values, strict=True))


def _config(store: Store, subject: str) -> dict[str, Any]:
    config: dict[str, Any] = {"compatibilityLevel": store.level(subject)}
    if (normalize := store.levels.normalizes(subject)) is not None:
        config["normalize"] = normalize
    return config


def _configure(store: Store, subject: str, document: dict[str, Any]) -> dict[str, Any]:
    level, normalize = document.get("compatibility"), document.get("normalize")
    changed: dict[str, Any] = {}
    if level is not None or normalize is None:
        store.levels.choose(subject, level)
        changed["compatibility"] = store.level(subject)
    if normalize is not None:
        changed["normalize"] = str(normalize).lower() not in _OFF
        store.levels.normalize.put(subject, changed["normalize"])
    return changed


def _document(body: bytes, lacking: Iterable[str]) -> dict[str, Any]:
    try:
        document = json.loads(body)
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict):
        raise Refused(Code.BAD_REQUEST, "The body is not a JSON object")
    for name in lacking:
        if is_set(document.get(name)):
            raise unsupported(f"the field {name}")
    return document


def _content(store: Store, body: bytes) -> Content:
    return store.parse(_document(body, ("id", "version")))


def _text(version: Version, query: dict[str, str]) -> bytes:
    return str(_schema(version, query)["schema"]).encode(errors="replace")


def _number(text: str) -> int:
    if text in {"latest", "-1"}:
        return -1
    if not (text.isdecimal() and len(text) <= 10 and 0 < int(text) <= MOST_ID):
        raise Refused(
            Code.INVALID_VERSION,
            f"The specified version {text} is not a valid version id: expected 'latest', or 1 to {MOST_ID}",
        )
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
    text = content.source if _OF_JAVA in query else content.text
    found: dict[str, Any] = {
        "guid": version.guid,
        "schema": content.canonical if (content.format, form) == ("PROTOBUF", "serialized") else text,
    }
    if content.format != "AVRO":
        found["schemaType"] = content.format
    if content.references:
        found["references"] = [one._asdict() for one in content.references]
    if content.metadata:
        found["metadata"] = content.metadata
    return found


def _version(version: Version, query: dict[str, str]) -> dict[str, Any]:
    return {"subject": version.subject, "version": version.number, "id": version.id, **_schema(version, query)}
