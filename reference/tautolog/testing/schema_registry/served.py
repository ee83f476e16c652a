"""The registry on 127.0.0.1, in a thread of the test. No fault strikes it."""

from __future__ import annotations

from contextlib import ExitStack

from tautolog.common.web import WebServer
from tautolog.registry.server import application
from tautolog.testing.schema_registry.registry import SchemaRegistry


class ServedRegistry(SchemaRegistry):
    """A registry that serves until `close`. `environment` has the variable in which a program finds the registry."""

    def __init__(self, compatibility: str | None = None, port: int | None = None) -> None:
        super().__init__(compatibility)
        self._stack = ExitStack()
        try:
            server = self._stack.enter_context(WebServer("127.0.0.1", port or 0))
        except OSError as error:
            raise RuntimeError(
                f"the schema registry cannot listen on port {port}: {error.strerror}; choose another port"
            ) from None
        self._stack.enter_context(server.serving(application(self._respond)))
        self.url = server.url
        self.environment = {"SCHEMA_REGISTRY_URL": self.url}

    def close(self) -> None:
        self._stack.close()
