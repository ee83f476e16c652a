"""The WSGI application of the console: the files of the page, and its data under `/api/`.

Names and records come from any client, so they are not trusted. They leave only as JSON, and the page inserts them only as text.
The content security policy forbids inline scripts, other hosts, and all functions that turn text into HTML.
"""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from importlib.resources import files
from typing import Any, Final
from wsgiref.types import StartResponse, WSGIEnvironment

from tautolog.client import positions, records, redriving
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import DeadLetter
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import connect
from tautolog.client.reading.overview import Overview, Row
from tautolog.client.reading.search import Found, Query, Search, whole
from tautolog.console import workers
from tautolog.console.access import Access, Refused
from tautolog.console.watch import Watch

_log = logging.getLogger("tautolog.console")

POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
HEADERS: Final = (
    ("Content-Security-Policy", POLICY),
    ("X-Content-Type-Options", "nosniff"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Cache-Control", "no-store"),
)
TYPES: Final = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
MOST_BYTES: Final = 4 << 20
MOST_JOBS: Final = 4
"""The number of searches and redrives at the same time."""
TREND: Final = 40
"""The number of points of a small chart in a table."""


class Application:
    """Each path under `/api/` is a method that gets a JSON object and returns one. An error is `{"error": TEXT}`."""

    def __init__(self, cluster: Cluster, watch: Watch, access: Access, store: str | None, *, write: bool) -> None:
        self._cluster = cluster
        self._watch = watch
        self._access = access
        self._store = store
        self._write = write
        self._jobs = threading.Semaphore(MOST_JOBS)
        self._files = {f"/{file.name}": file for file in (files("tautolog.console") / "page").iterdir()}
        self._files["/"] = self._files["/index.html"]
        self._methods: dict[str, Callable[[Row], Row]] = {
            "/api/state": self._state,
            "/api/records": self._records,
            "/api/redrive": self._redrive,
            "/api/workers": self._workers,
        }

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        """Answer one request."""
        if file := self._files.get(environ["PATH_INFO"]):
            status, kind, body = HTTPStatus.OK, TYPES[file.name.rpartition(".")[2]], file.read_bytes()
        else:
            status, document = self._answer(environ)
            kind, body = "application/json", json.dumps(document, separators=(",", ":")).encode()
        start_response(f"{status.value} {status.phrase}", [("Content-Type", f"{kind}; charset=utf-8"), *HEADERS])
        return [body]

    def _answer(self, environ: WSGIEnvironment) -> tuple[HTTPStatus, Row]:
        method = self._methods.get(environ["PATH_INFO"])
        if method is None:
            return HTTPStatus.NOT_FOUND, {"error": "there is no such page"}
        try:
            self._access.check(environ)
            return HTTPStatus.OK, method(_body(environ) | {"visitor": environ.get("REMOTE_ADDR")})
        except Refused as error:
            return error.status, {"error": str(error)}
        except InvalidInput as error:
            return HTTPStatus.BAD_REQUEST, {"error": error.message}
        except Failed as error:
            return HTTPStatus.BAD_GATEWAY, {"error": error.message}
        except Exception as error:  # noqa: BLE001  # the page shows it, and the console continues
            _log.exception("the console cannot answer %s", environ["PATH_INFO"])
            return HTTPStatus.INTERNAL_SERVER_ERROR, {"error": f"this is a bug in tautolog: {error!r}"}

    def _state(self, asked: Row) -> Row:
        """The last reading, with the details of a `topic` or a `group`. It is left out if its time is `known`."""
        watch = self._watch
        watch.visited.set()
        latest = watch.latest
        about = {"bootstrap": str(self._cluster), "write": self._write, "failure": watch.failure}
        if latest is None or latest.summary["time"] == asked.get("known"):
            return about
        return about | {"reading": self._reading(latest, _text(asked, "topic"), _text(asked, "group"))}

    def _reading(self, latest: Overview, topic: str, group: str) -> Row:
        history, summary = self._watch.history, latest.summary

        def with_trend(kind: str, row: Row) -> Row:
            return row | {"trend": [value for _, value in history(kind, row[kind])[-TREND:]]}

        return summary | {
            "topics": [with_trend("topic", row) for row in summary["topics"]],
            "groups": [with_trend("group", row) for row in summary["groups"]],
            "rates": history("topic", topic) if topic else history("cluster", "rate"),
            "lags": history("group", group) if group else history("cluster", "lag"),
            "partitions": latest.partitions.get(topic),
            "group": latest.groups.get(group),
        }

    def _records(self, asked: Row) -> Row:
        """One page of a search."""
        start = positions.parse(_text(asked, "start") or "latest", "the start")
        _number(abs(start.value), "the start")
        left = None if asked.get("left") is None else {one[0]: (one[1], one[2]) for one in _rows(asked, "left", 3)}
        partition = None if asked.get("partition") is None else _number(asked["partition"], "the partition")
        key, text = _text(asked, "key").encode(), _text(asked, "text").encode()
        with self._job(), connect(self._cluster) as link:
            page = Search(link, Query(_text(asked, "topic"), start, partition, key, text, left)).page()
        rest = [[index, *offsets] for index, offsets in page.left.items()]
        return page._asdict() | {"records": list(map(_record, page.records)), "left": rest}

    def _redrive(self, asked: Row) -> Row:
        """Send the dead letters at these `places` back. They are read again, so the page cannot choose their content."""
        if not self._write:
            raise Refused(HTTPStatus.FORBIDDEN, "this console is read-only: start it with --console-write")
        topic, places = _text(asked, "topic"), {(one[0], one[1]) for one in _rows(asked, "places", 2)}
        _log.info("console: %s redrives %d dead letters of %r", asked["visitor"], len(places), topic)
        with self._job(), connect(self._cluster) as link:
            letters = [letter for found in whole(link, topic, places) if (letter := DeadLetter.of(found))]
            if len(letters) < len(places):
                raise Failed(f"{topic} has only {len(letters)} of these {len(places)} dead letters: nothing was sent")
            for letter in letters:
                if letter.problem:
                    raise Failed(f"nothing was sent: {letter.problem}")
            sources = redriving.Sources(link)
            try:
                checked = [sources.check(letter) for letter in letters]
            except redriving.Refused as error:
                raise Failed(f"nothing was sent: {error.message}") from None
            return {"sent": redriving.send_back(self._cluster, checked)}

    def _workers(self, _asked: Row) -> Row:
        """The reports of the workers, or None without a store."""
        latest = self._watch.latest
        groups = [row["group"] for row in latest.summary["groups"] if row["members"]] if latest else []
        return {"workers": None if self._store is None else workers.reports(self._store, groups)}

    @contextmanager
    def _job(self) -> Iterator[None]:
        if not self._jobs.acquire(timeout=10):
            raise Refused(HTTPStatus.TOO_MANY_REQUESTS, "too many searches run: try again")
        try:
            yield
        finally:
            self._jobs.release()


def _record(found: Found) -> Row:
    letter = DeadLetter.of(found)
    document: Row = json.loads(records.to_json(found)) if letter is None else letter.document()
    return document | {"size": found.size, "cut": found.cut}


def _body(environ: WSGIEnvironment) -> Row:
    try:
        size = int(environ.get("CONTENT_LENGTH", ""))
        found = json.loads(environ["wsgi.input"].read(size)) if 0 <= size <= MOST_BYTES else None
    except (ValueError, RecursionError, OSError):
        found = None
    if not isinstance(found, dict):
        raise InvalidInput(f"send a JSON object of at most {MOST_BYTES} bytes")
    return found


def _text(asked: Row, name: str) -> str:
    value = asked.get(name) or ""
    if not isinstance(value, str) or len(value) > 4000:
        raise InvalidInput(f"{name} must be a text of at most 4000 characters")
    return value.encode(errors="replace").decode()


def _number(value: Any, name: str) -> int:
    if type(value) is not int or not 0 <= value < 2**63:
        raise InvalidInput(f"{name} must be a number from 0 to 2^63 - 1")
    return value


def _rows(asked: Row, name: str, length: int) -> list[list[int]]:
    rows = asked.get(name)
    if not isinstance(rows, list) or not all(isinstance(row, list) and len(row) == length for row in rows):
        raise InvalidInput(f"{name} must be a list, with {length} numbers in each entry")
    return [[_number(value, f"an entry of {name}") for value in row] for row in rows]
