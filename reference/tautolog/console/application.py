"""The WSGI application of the console: the files of the page, its data under `/api/`, and `/metrics`.

Names and records come from any client, so they are not trusted. They leave only as JSON, and the page inserts them only as text.
The content security policy forbids inline scripts, other hosts, and all functions that turn text into HTML.
"""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from importlib.resources import files
from typing import Final
from wsgiref.types import StartResponse, WSGIEnvironment

from prometheus_client import generate_latest

from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput, Unconfirmed
from tautolog.client.reading.overview import Overview
from tautolog.client.reading.totals import Row
from tautolog.client.schemas.decoder import Decoder
from tautolog.console import fields, records, settings, transactions, workers
from tautolog.console.access import Access, Refused
from tautolog.console.changes import CHANGES, MOST_BYTES
from tautolog.console.open_letters import OpenLetters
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
MOST_JOBS: Final = 4
"""The number of requests at the same time that open connections to the cluster."""
UNKNOWN_OUTCOME: Final = "the outcome is unknown: the cluster may have made this change, so check before you repeat it."
TREND: Final = 40
"""The number of points of a small chart in a table."""


class Application:
    """Each path under `/api/` is a method that gets a JSON object and returns one. An error is `{"error": TEXT}`."""

    def __init__(
        self,
        cluster: Cluster,
        watch: Watch,
        access: Access,
        store: str | None,
        *,
        write: bool,
        decoder: Decoder | None = None,
    ) -> None:
        self._cluster = cluster
        self._watch = watch
        self._access = access
        self._store = store
        self._write = write
        self._decoder = decoder
        self._jobs = threading.Semaphore(MOST_JOBS)
        self._open_letters = OpenLetters(cluster)
        self._files = {f"/{file.name}": file for file in (files("tautolog.console") / "page").iterdir()}
        self._files["/"] = self._files["/index.html"]
        self._methods: dict[str, Callable[[Row], Row]] = {
            "/api/state": self._state,
            "/api/workers": self._workers,
            "/api/dead-letters": partial(self._job, self._dead_letters),
            "/api/records": partial(self._job, partial(records.search, cluster, decoder)),
            "/api/tail": partial(self._job, partial(records.tail, cluster, decoder)),
            "/api/value": partial(self._job, partial(records.value, cluster, decoder)),
            "/api/transactions": partial(self._job, partial(transactions.blocking, cluster)),
            "/api/configs": partial(self._job, partial(settings.configs, cluster)),
            "/api/acls": partial(self._job, partial(settings.acls, cluster)),
            **{f"/api/{name}": partial(self._change, change) for name, change in CHANGES.items()},
        }

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        """Answer one request."""
        if file := self._files.get(environ["PATH_INFO"]):
            status, kind, body = HTTPStatus.OK, TYPES[file.name.rpartition(".")[2]], file.read_bytes()
        elif environ["PATH_INFO"] == "/metrics":
            status, body = self._metrics(environ)
            kind = "text/plain; version=0.0.4"
        else:
            status, document = self._answer(environ)
            kind, body = "application/json", json.dumps(document, separators=(",", ":")).encode()
        start_response(f"{status.value} {status.phrase}", [("Content-Type", f"{kind}; charset=utf-8"), *HEADERS])
        return [body]

    def _metrics(self, environ: WSGIEnvironment) -> tuple[HTTPStatus, bytes]:
        try:
            self._access.check_scrape(environ)
            return HTTPStatus.OK, generate_latest(self._open_letters)
        except Refused as error:
            return error.status, str(error).encode()
        except Failed as error:
            return HTTPStatus.BAD_GATEWAY, error.message.encode()

    def _dead_letters(self, _asked: Row) -> Row:
        """The dead-letter topics, with their figures from the last reading, and their `open` letters."""
        latest = self._watch.latest
        read = {row["topic"]: row for row in latest.summary["topics"]} if latest else {}
        counts = self._open_letters.counts()
        return {
            "topics": [self._with_trend("topic", read.get(name, {"topic": name})) | counts[name] for name in counts]
        }

    def _with_trend(self, kind: str, row: Row) -> Row:
        return row | {"trend": [value for _, value in self._watch.history(kind, row[kind])[-TREND:]]}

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
        about: Row = {"bootstrap": str(self._cluster), "write": self._write, "failure": watch.why_old()}
        about["registry"] = self._decoder and str(self._decoder.registry)
        if latest is None or latest.summary["time"] == asked.get("known"):
            return about
        return about | {"reading": self._reading(latest, fields.text(asked, "topic"), fields.text(asked, "group"))}

    def _reading(self, latest: Overview, topic: str, group: str) -> Row:
        history, summary = self._watch.history, latest.summary
        return summary | {
            "topics": [self._with_trend("topic", row) for row in summary["topics"]],
            "groups": [self._with_trend("group", row) for row in summary["groups"]],
            "rates": history("topic", topic) if topic else history("cluster", "rate"),
            "lags": history("group", group) if group else history("cluster", "lag"),
            "gaps": latest.gaps,
            "partitions": latest.partitions.get(topic),
            "group": latest.groups.get(group),
        }

    def _workers(self, _asked: Row) -> Row:
        """The reports of the workers, or None without a store."""
        latest = self._watch.latest
        rows = latest.summary["groups"] if latest else []
        groups = [row["group"] for row in rows if row["members"] != 0]  # their number may be unknown
        return {"workers": None if self._store is None else workers.reports(self._store, groups)}

    def _change(self, change: Callable[[Cluster, Row], Row], asked: Row) -> Row:
        if not self._write:
            raise Refused(HTTPStatus.FORBIDDEN, "this console is read-only: start it with --console-write")
        try:
            answer = self._job(partial(change, self._cluster), asked)
        except Unconfirmed as error:
            raise Refused(HTTPStatus.GATEWAY_TIMEOUT, f"{UNKNOWN_OUTCOME} The cause: {error.message}") from None
        self._watch.changed()
        return answer

    def _job(self, method: Callable[[Row], Row], asked: Row) -> Row:
        if not self._jobs.acquire(timeout=10):
            raise Refused(HTTPStatus.TOO_MANY_REQUESTS, "too many searches are running: try again")
        try:
            return method(asked)
        finally:
            self._jobs.release()


def _body(environ: WSGIEnvironment) -> Row:
    try:
        size = int(environ.get("CONTENT_LENGTH", ""))
        found = json.loads(environ["wsgi.input"].read(size)) if 0 <= size <= MOST_BYTES else None
    except (ValueError, RecursionError, OSError):
        found = None
    if not isinstance(found, dict):
        raise InvalidInput(f"send a JSON object of at most {MOST_BYTES} bytes")
    return found
