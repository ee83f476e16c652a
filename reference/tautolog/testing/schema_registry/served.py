"""The registry on 127.0.0.1, in a thread of the test. No fault strikes it."""

from __future__ import annotations

from contextlib import ExitStack
from wsgiref.types import StartResponse, WSGIEnvironment

from tautolog.common.web import WebServer
from tautolog.testing.schema_registry.api import body_size
from tautolog.testing.schema_registry.registry import SchemaRegistry


class ServedRegistry(SchemaRegistry):
    """It serves until `close`. `environment` has the variable in which a program finds it."""

    def __init__(self, compatibility: str | None = None, port: int | None = None) -> None:
        super().__init__(compatibility)
        self._stack = ExitStack()
        try:
            server = self._stack.enter_context(WebServer("127.0.0.1", port or 0))
        except OSError as error:
            raise RuntimeError(f"the schema registry cannot listen on port {port}: {error.strerror}") from None
        self._stack.enter_context(server.serving(self._serve))
        self.url = server.url
        self.environment = {"SCHEMA_REGISTRY_URL": self.url}

    def close(self) -> None:
        """Stop serving."""
        self._stack.close()

    def _serve(self, environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        size = body_size(environ.get("CONTENT_LENGTH"), environ.get("HTTP_TRANSFER_ENCODING"))
        body = None if size is None else environ["wsgi.input"].read(size)
        response = self._respond(environ["REQUEST_METHOD"], environ["REQUEST_URI"], body)
        start_response(response.status, response.headers)
        return [response.body]
