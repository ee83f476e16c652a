"""Serves the registry over HTTP, in threads of this process.

A web page of another origin cannot change schemas: a POST with its `Origin`, and a content type for which browsers send
no preflight, gets HTTP 403. `Host` is not checked, so this does not stop DNS rebinding.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from wsgiref.types import InputStream, StartResponse, WSGIApplication, WSGIEnvironment

from tautolog.common.web import WebServer
from tautolog.registry import api
from tautolog.registry.errors import Code, Refused
from tautolog.registry.files import SchemaFiles
from tautolog.registry.store import Store

_WITHOUT_PREFLIGHT: Final = ("", "text/plain", "application/x-www-form-urlencoded", "multipart/form-data")


class CannotStart(Exception):  # noqa: N818  # named after what happened
    """The message says why."""


@contextmanager
def serving(address: tuple[str, int], nodes: Sequence[Path]) -> Iterator[WebServer]:
    """Serve the schemas in these data directories until the block ends. Raises `CannotStart`."""
    store, files, lock = Store(), SchemaFiles(nodes), threading.Lock()

    def respond(method: str, target: str, body: bytes | None) -> api.Response:
        """A client gets an id only when its schema is durable, because it then writes records with this id."""
        with lock:
            response = api.respond(store, method, target, body)
            try:
                files.save(store)
            except OSError as error:
                return api.refusal(Refused(Code.NOT_STORED, f"The change cannot be stored: {error.strerror}"))
            return response

    try:
        files.load(store)
        server = WebServer(*address)
    except (OSError, ValueError) as error:
        raise CannotStart(str(error)) from None
    try:
        with server, server.serving(application(respond)):
            yield server
    finally:
        with lock:
            files.merge(store)


def application(respond: Callable[[str, str, bytes | None], api.Response]) -> WSGIApplication:
    """Return an application that passes the method, the target and the body of each request to `respond`."""

    def serve(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        encoding = environ.get("HTTP_TRANSFER_ENCODING", "").lower()
        size = api.body_size(environ.get("CONTENT_LENGTH"), encoding)
        if encoding == "chunked":
            body = _chunks(environ["wsgi.input"])
        else:
            body = None if size is None else environ["wsgi.input"].read(size)
        if _is_forged(environ):
            response = api.refusal(Refused(Code.FORBIDDEN, "The pages of other sites may not change the registry"))
        else:
            response = respond(environ["REQUEST_METHOD"], environ["REQUEST_URI"], body)
        start_response(response.status, response.headers)
        return [response.body]

    return serve


def _is_forged(environ: WSGIEnvironment) -> bool:
    """Whether a page of another origin has sent a change for which browsers need no preflight.

    The registry permits no preflight, so any other request with an origin has passed a proxy that permits it.
    """
    origin = environ.get("HTTP_ORIGIN")
    if origin is None or origin.partition("://")[2] == environ.get("HTTP_HOST"):
        return False
    media_type = environ.get("CONTENT_TYPE", "").partition(";")[0].strip().lower()
    return environ["REQUEST_METHOD"] == "POST" and media_type in _WITHOUT_PREFLIGHT


def _chunks(stream: InputStream) -> bytes | None:
    """Read a body in chunks, as Spring's clients send it and Python's server cannot. None if it is invalid or too large."""
    body = bytearray()
    try:
        while size := int(stream.readline(100).partition(b";")[0], 16):
            if not 0 < size <= api.MOST_BYTES - len(body):
                return None
            body += stream.read(size)
            stream.readline(2)
    except ValueError:
        return None
    stream.readline(2)
    return bytes(body)
