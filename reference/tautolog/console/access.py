"""Decides who may use the data of the console. The files of the page are public, because they contain no data.

| attacker | protection |
|---|---|
| a peer on the network, or a local user without the login of the console | the token |
| another site in the browser of the user (CSRF) | only POST with JSON, which needs a permission (CORS) that is never given; no cookies |
| another site whose name points to this machine (DNS rebinding) | the token; without one, `Host` must be a loopback address |
"""

from __future__ import annotations

import re
import secrets
from http import HTTPStatus
from ipaddress import ip_address
from typing import Final
from wsgiref.types import WSGIEnvironment

from tautolog.client.errors import InvalidInput

_TOKEN: Final = re.compile(r"[!-~]{16,}")


class Refused(Exception):  # noqa: N818  # it says what happened
    """A request is not served."""

    def __init__(self, status: HTTPStatus, text: str) -> None:
        super().__init__(text)
        self.status = status


class Access:
    """The rules for a console that listens on `host`. `token` is the choice of the operator."""

    def __init__(self, host: str, token: str | None, *, has_login: bool) -> None:
        if token is not None and not _TOKEN.fullmatch(token):
            raise InvalidInput("TAUTOLOG_CONSOLE_TOKEN: use at least 16 ASCII characters, without spaces")
        self._random = token is None and (has_login or not _is_loopback(host))
        self._token = secrets.token_urlsafe(24) if self._random else token

    def link(self, url: str) -> str:
        """The address for the operator. Browsers send the part after `#` to no server."""
        return f"{url}/#token={self._token}" if self._random else f"{url}/"

    def check(self, environ: WSGIEnvironment) -> None:
        """Raise `Refused` unless the request may read data."""
        if environ["REQUEST_METHOD"] != "POST" or environ.get("CONTENT_TYPE") != "application/json":
            raise Refused(HTTPStatus.FORBIDDEN, "send a POST request with application/json")
        self._check_visitor(environ, environ.get("HTTP_X_CONSOLE_TOKEN", ""))

    def check_scrape(self, environ: WSGIEnvironment) -> None:
        """Raise `Refused` unless the request may read the metrics. Prometheus sends GET, and a bearer token."""
        self._check_visitor(environ, environ.get("HTTP_AUTHORIZATION", "").removeprefix("Bearer "))

    def _check_visitor(self, environ: WSGIEnvironment, token: str) -> None:
        if self._token is not None:
            if not secrets.compare_digest(token.encode(), self._token.encode()):
                raise Refused(HTTPStatus.UNAUTHORIZED, "this console needs its token")
            return
        host = environ.get("HTTP_HOST", "")
        if not _is_loopback(re.sub(r":\d+$", "", host).strip("[]")):
            raise Refused(HTTPStatus.FORBIDDEN, "open the console at localhost, or set TAUTOLOG_CONSOLE_TOKEN")
        if environ.get("HTTP_ORIGIN", f"http://{host}") != f"http://{host}":
            raise Refused(HTTPStatus.FORBIDDEN, "other sites may not use the console")


def _is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False
