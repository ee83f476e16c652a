"""Reads a key set or a token from an identity provider, or from a file."""

from __future__ import annotations

import re
import ssl
from functools import partial
from http.client import HTTPException
from typing import Final
from urllib.parse import unquote, urlencode, urlsplit
from urllib.request import Request

from tautolog.common.http_requests import add_login, opener
from tautolog.net.security import tls
from tautolog.net.security.settings import MAX_FILE_BYTES, Settings, SettingsError, read_file, without_secret

HTTP_SECONDS: Final = 10.0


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
        request = Request(url, None if form is None else urlencode(form).encode())  # noqa: S310  # checked above
        if login is not None:
            add_login(request, login)
        with opener(partial(tls.client_context, tls_options)).open(request, timeout=HTTP_SECONDS) as response:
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
