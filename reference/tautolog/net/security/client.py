"""How a client connects: its protocol, its TLS context and its login, from Kafka's client configs."""

from __future__ import annotations

import base64
import inspect
import json
import pkgutil
import secrets
import sys
from pathlib import Path
from typing import Final
from urllib.parse import quote_plus, unquote, urlencode, urlsplit

from tautolog.net.security import tls
from tautolog.net.security.settings import (
    MAX_FILE_BYTES,
    OAUTHBEARER,
    PLAIN,
    SecurityProtocol,
    Settings,
    SettingsError,
    jaas_options,
    read_file,
)
from tautolog.protocol import sasl

MECHANISMS: Final = (PLAIN, "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTHBEARER)
TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"  # noqa: S105  # the name of a config
TOKEN_FUNCTION: Final = "sasl.oauthbearer.token.function"  # noqa: S105  # same
HTTP_SECONDS: Final = 10.0


class ClientSecurity:
    """`tls` is None without TLS, and `mechanism` is None without SASL. Wrong configs raise `SettingsError`."""

    def __init__(self, settings: Settings) -> None:
        self.protocol = SecurityProtocol.read("security.protocol", settings.get("security.protocol", "PLAINTEXT"))
        self.tls = tls.client_context(settings) if self.protocol.tls else None
        self.mechanism = settings.get("sasl.mechanism", "").upper() if self.protocol.sasl else None
        self._settings = settings
        self._jaas = jaas_options(settings)
        self.user = settings.get("sasl.username") or self._jaas.get("username", "")
        self.password = settings.get("sasl.password") or self._jaas.get("password", "")
        if self.mechanism is None:
            return
        if self.mechanism not in MECHANISMS:
            raise SettingsError(f"{self.protocol.name} needs sasl.mechanism: choose {', '.join(MECHANISMS)}")
        if self.mechanism == OAUTHBEARER:
            if settings.get(TOKEN_URL) and settings.get(TOKEN_FUNCTION):
                raise SettingsError(f"give only one of {TOKEN_URL} and {TOKEN_FUNCTION}")
            if not settings.get(TOKEN_URL) and not settings.get(TOKEN_FUNCTION):
                raise SettingsError(
                    f"OAUTHBEARER needs {TOKEN_URL}: an https: address, or file:PATH with a token; "
                    f"or else {TOKEN_FUNCTION}=MODULE:FUNCTION"
                )
        elif not (self.user and self.password):
            raise SettingsError(f"{self.mechanism} needs a username and a password in sasl.jaas.config")

    def login(self) -> sasl.Requests:
        """Log in, if the protocol has SASL. Raises `LoginError`."""
        if self.mechanism == OAUTHBEARER:
            yield from sasl.login(self.mechanism, None, sasl.with_token(self.token(), {}))
        elif self.mechanism is not None:
            yield from sasl.login(
                self.mechanism,
                self.user,
                sasl.with_password(self.mechanism, self.user, self.password, secrets.token_hex(16)),
            )

    def token(self) -> str:
        """Get a token for OAUTHBEARER: from a function, from a file, or with the client credentials grant of OAuth (RFC 6749)."""
        if name := self._settings.get(TOKEN_FUNCTION):
            return _token_of_function(name)
        url = self._settings[TOKEN_URL]
        if url.startswith("file:"):
            return read_url(TOKEN_URL, url).strip()
        client = self._oauth("client.credentials.client.id", "clientId")
        secret = self._oauth("client.credentials.client.secret", "clientSecret")
        form = {"grant_type": "client_credentials"}
        if scope := self._oauth("scope", "scope"):
            form["scope"] = scope
        text = read_url(TOKEN_URL, url, form, f"{quote_plus(client)}:{quote_plus(secret)}")
        try:
            return str(json.loads(text)["access_token"])
        except (ValueError, KeyError, TypeError):
            raise SettingsError(f"{TOKEN_URL}={url}: the response has no access_token") from None

    def _oauth(self, name: str, option: str) -> str:
        return self._settings.get(f"sasl.oauthbearer.{name}") or self._jaas.get(option, "")


def _token_of_function(name: str) -> str:
    """Call MODULE:FUNCTION. As for `tautolog work`, the module may be in the current folder."""
    if (here := str(Path.cwd())) not in sys.path:
        sys.path.append(here)
    try:
        found = pkgutil.resolve_name(name)()
    except Exception as error:  # noqa: BLE001  # code of the user
        raise SettingsError(f"{TOKEN_FUNCTION}={name} has failed: {error!r}") from None
    token = found[0] if isinstance(found, tuple) and found else found  # the signer of MSK adds the expiry
    if inspect.iscoroutine(token):
        token.close()
    if not isinstance(token, str) or not token:
        raise SettingsError(f"{TOKEN_FUNCTION}={name} must be a plain function that returns the token as text")
    return token


def read_url(config: str, url: str, form: dict[str, str] | None = None, login: str | None = None) -> str:
    """Return the text at the `file:`, `http:` or `https:` address of a config. This waits for the network."""
    from http.client import HTTPException  # noqa: PLC0415  # slow to import, and rarely needed
    from urllib.request import Request, urlopen  # noqa: PLC0415  # same

    if not url.startswith(("file:", "http://", "https://")):
        raise SettingsError(f"{config}={url}: begin with https://, http:// or file:")
    try:
        if url.startswith("file:"):
            return read_file(config, unquote(urlsplit(url).path))
        request = Request(url, None if form is None else urlencode(form).encode())  # noqa: S310  # the scheme is checked
        if login is not None:
            request.add_unredirected_header("Authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
        with urlopen(request, timeout=HTTP_SECONDS) as answer:  # noqa: S310  # same
            return str(answer.read(MAX_FILE_BYTES), "utf-8")
    except (OSError, ValueError, HTTPException) as error:
        raise SettingsError(f"{config}={url}: {getattr(error, 'reason', error)}") from None
