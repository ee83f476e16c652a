"""Sends HTTP requests with the TLS rules of Kafka connections (`tls_contexts.py`), which `urlopen` does not have."""

from __future__ import annotations

import base64
import ssl
from collections.abc import Callable
from functools import cached_property
from http.client import HTTPResponse, HTTPSConnection
from urllib.request import AbstractHTTPHandler, HTTPSHandler, OpenerDirector, Request, build_opener

from tautolog.common.tls_contexts import with_system_cas


class _Https(HTTPSHandler):
    def __init__(self, make_context: Callable[[], ssl.SSLContext]) -> None:
        AbstractHTTPHandler.__init__(self)  # since Python 3.12, `HTTPSHandler` would make a context of its own
        self._make_context = make_context

    @cached_property
    def _client_context(self) -> ssl.SSLContext:
        return self._make_context()

    def https_open(self, req: Request) -> HTTPResponse:
        return self.do_open(HTTPSConnection, req, context=self._client_context)


def opener(make_context: Callable[[], ssl.SSLContext] = with_system_cas) -> OpenerDirector:
    """Return an opener. It makes its context at the first HTTPS request, because the system's CAs are slow to load."""
    return build_opener(_Https(make_context))


def add_login(request: Request, login: str) -> None:
    """Add USER:PASSWORD to a request. A redirect to another host does not get it."""
    request.add_unredirected_header("Authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
