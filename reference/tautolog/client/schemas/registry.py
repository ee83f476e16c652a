"""Reads schemas from a registry with the HTTP interface of Confluent's Schema Registry. It never writes there.

Only the answer "there is no such schema" says something about a record. Each other failure is a `RegistryFailed`, also the 404 of
a proxy or of a wrong path. Otherwise a mistake in the address would make all records look broken.
"""

from __future__ import annotations

import json
import re
import time
from http import HTTPStatus
from http.client import HTTPException
from typing import Any, Final, NamedTuple
from urllib.error import HTTPError, URLError
from urllib.parse import quote, unquote, urlsplit
from urllib.request import OpenerDirector, Request

from tautolog.client.errors import Failed, InvalidInput
from tautolog.common import http_requests

ANSWER_SECONDS: Final = 5.0
PAUSE_SECONDS: Final = 2.0
"""After a failure, calls fail at once for this time. So a registry that hangs costs one timeout, and not one for each record."""
MOST_BYTES: Final = 16 << 20
MOST_REFERENCES: Final = 300
_NOT_FOUND: Final = (40401, 40402, 40403)
"""The codes of the registry for a missing subject, version and schema."""


class RegistryFailed(Failed):
    """The registry gave no schema, so nothing is known about the record. If it is `temporary`, the same call may succeed later."""

    def __init__(self, message: str, *, temporary: bool) -> None:
        super().__init__(message)
        self.temporary = temporary


class Undecodable(InvalidInput):
    """The registry has answered, and the bytes cannot be decoded with that answer."""


class UnknownSchema(Undecodable):
    """The registry has no schema with the id in the bytes. A follower or a mirror may still get it."""

    def __init__(self, schema_id: int | str) -> None:
        super().__init__(f"the schema registry has no schema {schema_id}")
        self.schema_id = schema_id


class Schema(NamedTuple):
    """`format` is AVRO, PROTOBUF or JSON. `references` has the texts of all that it needs, by name, each after its own references."""

    format: str
    text: str
    references: dict[str, str]


class Registry:
    """`urls` are the addresses of one registry, separated by commas. `login` is USER:PASSWORD, for an address without one.

    `str` gives its name for messages, which has no login.
    """

    def __init__(self, urls: str, login: str | None = None) -> None:
        self._servers = [_server(url.strip(), login) for url in urls.split(",")]
        self._opener = http_requests.opener()
        self._failure: tuple[float, str, bool] = (0.0, "", False)

    def __str__(self) -> str:
        return ",".join(url for url, _ in self._servers)

    @property
    def has_login(self) -> bool:
        """Whether the requests carry a password."""
        return any(login for _, login in self._servers)

    def schema(self, schema_id: int | str, subject: str | None) -> Schema:
        """Return the schema with this number or GUID. Raises `RegistryFailed` and `Undecodable`.

        Each context of a registry counts its own ids, and the subject finds the context. But a producer may name its
        subjects in another way, and some registries then hide the id. So the second request has no subject.
        """
        if isinstance(schema_id, str):
            found = self._get(f"schemas/guids/{schema_id}")
        elif subject is None:
            found = self._get(f"schemas/ids/{schema_id}")
        else:
            found = self._get(f"schemas/ids/{schema_id}?subject={quote(subject, safe='')}", f"schemas/ids/{schema_id}")
        if found is None:
            raise UnknownSchema(schema_id)
        references: dict[str, str] = {}
        seen: set[str] = set()

        def follow(document: dict[str, Any]) -> None:
            for one in document.get("references") or ():
                name, version = one["name"], one["version"]
                subject = _in_context_of(document, one["subject"])
                if name in seen:
                    continue
                seen.add(name)
                if len(seen) > MOST_REFERENCES:
                    raise Undecodable(f"schema {schema_id} has more references than the limit of {MOST_REFERENCES}")
                # old records still need a version after its soft deletion
                other = self._get(f"subjects/{quote(subject, safe='')}/versions/{version}?deleted=true")
                if other is None:
                    missing = f"version {version} of the subject {subject}"
                    raise Undecodable(f"schema {schema_id} refers to {missing}, which the schema registry lacks")
                follow(other)
                references[name] = other["schema"]

        follow(found)
        return Schema(str(found.get("schemaType") or "AVRO"), found["schema"], references)

    def _get(self, *paths: str) -> dict[str, Any] | None:
        """Ask the addresses in turn. The one that answers is the first one next time."""
        if time.monotonic() >= self._failure[0]:
            servers = self._servers
            for number, (url, login) in enumerate(servers):
                try:
                    found = _ask_in_turn(self._opener, url, login, paths)
                except RegistryFailed as error:
                    failure = error
                else:
                    self._servers = servers[number:] + servers[:number]
                    return found
            self._failure = (time.monotonic() + PAUSE_SECONDS, failure.message, failure.temporary)
        _, message, temporary = self._failure
        raise RegistryFailed(message, temporary=temporary)


def _server(url: str, login: str | None) -> tuple[str, str | None]:
    """Return an address without its login, and the login. The error does not quote the address, because it may have a password."""
    try:
        parts = urlsplit(url)
        valid = parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
    except ValueError:
        valid = False
    if not valid or "@" in parts.path or not re.fullmatch(r'[!"$->@-~]+', url):
        form = "http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]"
        raise InvalidInput(f"the address of the schema registry is not {form}; write special characters as %XX")
    own, _, host = parts.netloc.rpartition("@")
    return f"{parts.scheme}://{host}{parts.path.rstrip('/')}", unquote(own) or login


def _in_context_of(document: dict[str, Any], subject: str) -> str:
    """A reference that names no context is in that of its schema.

    >>> _in_context_of({"subject": ":.shop:orders-value"}, "money")
    ':.shop:money'
    """
    context = re.match(r":\.[^:]*:", str(document.get("subject")))
    if context is None or subject.startswith(":."):
        return subject
    return context[0] + subject


def _ask_in_turn(opener: OpenerDirector, url: str, login: str | None, paths: tuple[str, ...]) -> dict[str, Any] | None:
    """Ask for the next path if the registry lacks or forbids a path. A temporary failure says nothing about it."""
    for path in paths[:-1]:
        try:
            if (document := _ask(opener, url, login, path)) is not None:
                return document
        except RegistryFailed as error:
            if error.temporary:
                raise
    return _ask(opener, url, login, paths[-1])


def _ask(opener: OpenerDirector, url: str, login: str | None, path: str) -> dict[str, Any] | None:
    """Return the document of a schema, or None if the registry says that it has none."""
    accepted = {"Accept": "application/vnd.schemaregistry.v1+json, application/json"}
    request = Request(f"{url}/{path}", headers=accepted)  # noqa: S310  # `_server` allows only HTTP
    if login:
        http_requests.add_login(request, login)
    try:
        try:
            answer = opener.open(request, timeout=ANSWER_SECONDS)
        except HTTPError as error:
            answer = error
        with answer:
            status, body = answer.status, answer.read(MOST_BYTES)
            if len(body) < MOST_BYTES and answer.length:
                raise ConnectionResetError("the response is incomplete")
    except (OSError, HTTPException, UnicodeError) as error:
        cause = error.reason if isinstance(error, URLError) else error
        reason = getattr(cause, "strerror", None) or cause
        raise RegistryFailed(f"the schema registry {url} is not responding: {reason}", temporary=True) from None
    try:
        document = json.loads(body)
    except (ValueError, RecursionError):
        document = None
    if status == HTTPStatus.OK and _is_schema(document):
        return dict(document)
    if status == HTTPStatus.NOT_FOUND and isinstance(document, dict) and document.get("error_code") in _NOT_FOUND:
        return None
    if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        problem = (
            "rejects these credentials" if login else "requires authentication: write USER:PASSWORD@ before its host"
        )
        raise RegistryFailed(f"the schema registry {url} {problem} (HTTP {status})", temporary=False)
    if status >= 500 or status in {HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS}:
        raise RegistryFailed(f"the schema registry {url} is not available (HTTP {status})", temporary=True)
    raise RegistryFailed(
        f"{url} does not respond like a schema registry (HTTP {status} for /{path}): check the URL", temporary=False
    )


def _is_schema(document: Any) -> bool:
    if not isinstance(document, dict) or not isinstance(document.get("schema"), str):
        return False
    references, kinds = document.get("references") or [], {"name": str, "subject": str, "version": int}
    return isinstance(references, list) and all(
        isinstance(one, dict) and isinstance(one.get(name), kind) for one in references for name, kind in kinds.items()
    )
