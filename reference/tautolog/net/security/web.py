"""Sends the HTTP requests to identity providers and schema registries.

HTTPS has the rules of a Kafka connection (`tls.client_context`). Those of `urlopen` depend on the release of Python:
before 3.13 it does not trust an intermediate CA alone, and since then it refuses a CA without a key usage.
"""

from __future__ import annotations

import base64
import re
import ssl
from functools import cached_property
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from typing import Final
from urllib.parse import unquote, urlencode, urlsplit
from urllib.request import AbstractHTTPHandler, HTTPSHandler, OpenerDirector, Request, build_opener

from tautolog.net.security import tls
from tautolog.net.security.settings import MAX_FILE_BYTES, Settings, SettingsError, read_file, without_secret

HTTP_SECONDS: Final = 10.0


class _Https(HTTPSHandler):
    """Makes its context at the first HTTPS request, because the CAs of the system are slow to load."""

    def __init__(self, settings: Settings) -> None:
        AbstractHTTPHandler.__init__(self)  # since Python 3.12, `HTTPSHandler` would make a context of its own
        self._settings = settings

    @cached_property
    def _client_context(self) -> ssl.SSLContext:
        return tls.client_context(self._settings)

    def https_open(self, req: Request) -> HTTPResponse:
        return self.do_open(HTTPSConnection, req, context=self._client_context)


def opener(settings: Settings) -> OpenerDirector:
    """Return an opener with these `ssl.*` configs. If they are wrong, its HTTPS requests raise `SettingsError`."""
    return build_opener(_Https(settings))


def add_login(request: Request, login: str) -> None:
    """Add USER:PASSWORD to a request. A redirect to another host does not get it."""
    request.add_unredirected_header("Authorization", f"Basic {base64.b64encode(login.encode()).decode()}")


def read_url(
    config: str, url: str, tls_options: Settings, form: dict[str, str] | None = None, login: str | None = None
) -> str:
    """Return the text at the `file:`, `http:` or `https:` address of a config. This waits for the network.

    `tls_options` are those of `tls.provider_options`. Their files are read for each request, so they can be renewed.
    """
    if not url.startswith(("file:", "http://", "https://")):
        raise SettingsError(f"{config}={without_secret(url)}: begin with https://, http:// or file:")
    try:
        if url.startswith("file:"):
            return read_file(config, unquote(urlsplit(url).path))
        request = Request(url, None if form is None else urlencode(form).encode())  # noqa: S310  # the scheme is checked
        if login is not None:
            add_login(request, login)
        with opener(tls_options).open(request, timeout=HTTP_SECONDS) as response:
            return str(response.read(MAX_FILE_BYTES), "utf-8")
    except (OSError, ValueError, HTTPException) as error:
        raise SettingsError(f"{config}={without_secret(url)}: {_reason(url, error)}") from None


def _reason(url: str, error: Exception) -> str:
    reason = getattr(error, "reason", error)
    if re.match(r"\w+://[^/]*@", url):
        return "an address cannot have a login"
    if isinstance(reason, ssl.SSLCertVerificationError):
        return f'{tls.explain(reason)}; for a private CA, add ssl.truststore.location="FILE" to sasl.jaas.config'
    if without_secret(url) != url and isinstance(error, (ValueError, HTTPException)):
        return "the address or the response is not valid"  # the text of these errors may quote the address
    return str(reason)
