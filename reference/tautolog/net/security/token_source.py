"""Fetches the tokens that Kafka's client configs describe: from a function, a file, or a token endpoint of OAuth."""

from __future__ import annotations

import contextlib
import inspect
import json
import pkgutil
import re
import sys
import time
from pathlib import Path
from typing import Final
from urllib.parse import quote_plus

import attrs

from tautolog.common.oauth import OAuthToken, TokenFetcher, checked_extensions, expiry_of_jwt, without_tuple
from tautolog.net.security import tls
from tautolog.net.security.settings import Settings, SettingsError, jaas_options, without_secret

TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"  # noqa: S105  # the name of a config
TOKEN_FUNCTION: Final = "sasl.oauthbearer.token.function"  # noqa: S105  # same
EXTENSIONS: Final = "sasl.oauthbearer.extensions"
"""librdkafka's form of the SASL extensions. Java has `extension_NAME` in `sasl.jaas.config`."""
URLENCODE: Final = "sasl.oauthbearer.header.urlencode"
"""RFC 6749 asks to encode the id and the secret, but many providers do not decode them. So it is off (KIP-1025)."""


class TokenSource(TokenFetcher):
    """The methods wait for the network, and raise `SettingsError`. Any thread may call them.

    Attributes:
        doubted: A token that a broker has refused. It remains a fallback, because other brokers may accept it.

    """

    def __init__(self, settings: Settings) -> None:
        if settings.get(TOKEN_URL) and settings.get(TOKEN_FUNCTION):
            raise SettingsError(f"give only one of {TOKEN_URL} and {TOKEN_FUNCTION}")
        if not settings.get(TOKEN_URL) and not settings.get(TOKEN_FUNCTION):
            raise SettingsError(
                f"OAUTHBEARER needs {TOKEN_URL}: an https: address, or file:PATH with a token; "
                f"or else {TOKEN_FUNCTION}=MODULE:FUNCTION"
            )
        super().__init__()
        self.doubted: OAuthToken | None = None
        self._settings = settings
        self._jaas = jaas_options(settings)
        self._tls_options = tls.provider_options(settings, settings.get(TOKEN_URL, ""))
        urlencode = settings.get(URLENCODE, "").strip().lower() or "false"
        if urlencode not in {"true", "false"}:
            raise SettingsError(f"{URLENCODE}={urlencode}: choose true or false")
        self._encodes_login = urlencode == "true"
        self._extensions = _java_extensions(self._jaas) | _librdkafka_extensions(settings.get(EXTENSIONS, ""))

    def get(self) -> tuple[OAuthToken, bool]:
        """Return the token for a new connection, and whether it is new. A command renews a token when it needs it."""
        kept = self.last.kept()
        if kept is None or kept is self.doubted or self.last.begin_renewal():
            return self.new_or_fallback()
        return kept, False

    def new_or_fallback(self) -> tuple[OAuthToken, bool]:
        """Return a new token and True, or else the last token and False."""
        try:
            token = self.fetch()
        except SettingsError:
            if (fallback := self.last.fallback()) is None:
                raise
            return fallback, False
        self.last.replace(token)
        return token, True

    def fetch(self) -> OAuthToken:
        """Return a new token. Its own extensions win over those of the configs."""
        if name := self._settings.get(TOKEN_FUNCTION):
            token = _token_of_function(name)
        elif (url := self._settings[TOKEN_URL]).startswith("file:"):
            token = self._token_of_file(url)
        else:
            token = self._token_of_endpoint(url)
        return attrs.evolve(token, extensions={**self._extensions, **token.extensions})

    def _token_of_endpoint(self, url: str) -> OAuthToken:
        """Use the client credentials grant (RFC 6749). `expires_in` comes first, because no wrong clock affects it."""
        client = self._option("client.credentials.client.id", "clientId")
        secret = self._option("client.credentials.client.secret", "clientSecret")
        form = {"grant_type": "client_credentials"}
        if scope := self._option("scope", "scope"):
            form["scope"] = scope
        if self._encodes_login:
            client = quote_plus(client)
            secret = quote_plus(secret)
        began = time.time()
        text = self._read(url, form, f"{client}:{secret}")
        try:
            response = json.loads(text)
            token = OAuthToken(response["access_token"])
        except (ValueError, KeyError, TypeError):
            raise SettingsError(f"{TOKEN_URL}={without_secret(url)}: the response has no access_token") from None
        with contextlib.suppress(ValueError, KeyError, TypeError, OverflowError):
            if (seconds := float(response["expires_in"])) > 0:  # some providers send it as a text
                return OAuthToken(token.value, expires_at=began + seconds)
        return OAuthToken(token.value, expires_at=expiry_of_jwt(token.value))

    def _option(self, name: str, jaas_name: str) -> str:
        return self._settings.get(f"sasl.oauthbearer.{name}") or self._jaas.get(jaas_name, "")

    def _token_of_file(self, url: str) -> OAuthToken:
        if not (text := self._read(url).strip()):
            raise SettingsError(f"{TOKEN_URL}={url}: the file is empty")
        return OAuthToken(text)

    def _read(self, url: str, form: dict[str, str] | None = None, login: str | None = None) -> str:
        from tautolog.net.security.web import read_url  # noqa: PLC0415  # slow to import, and rarely needed

        return read_url(TOKEN_URL, url, self._tls_options, form, login)


def _token_of_function(name: str) -> OAuthToken:
    """Call MODULE:FUNCTION. As for `tautolog work`, the module may be in the current folder."""
    if (here := str(Path.cwd())) not in sys.path:
        sys.path.append(here)
    try:
        result = pkgutil.resolve_name(name)()
    except Exception as error:  # noqa: BLE001  # code of the user
        raise SettingsError(f"{TOKEN_FUNCTION}={name} has failed: {error!r}") from None
    token = without_tuple(result)
    if isinstance(token, OAuthToken):
        return token
    if inspect.iscoroutine(token):
        token.close()
    if not isinstance(token, str) or not token:
        raise SettingsError(
            f"{TOKEN_FUNCTION}={name} must be a plain function that returns the token as text, or an OAuthToken"
        )
    return OAuthToken(token)


def _java_extensions(jaas: dict[str, str]) -> dict[str, str]:
    prefix = "extension_"
    extensions = {name.removeprefix(prefix): value for name, value in jaas.items() if name.startswith(prefix)}
    return _checked("sasl.jaas.config", extensions)


def _librdkafka_extensions(text: str) -> dict[str, str]:
    r"""Read pairs with commas between them. A backslash makes a comma a part of a value.

    >>> _librdkafka_extensions(r"logicalCluster=lkc-1, identityPoolId=pool-1\,pool-2")
    {'logicalCluster': 'lkc-1', 'identityPoolId': 'pool-1,pool-2'}
    """
    extensions = {}
    for pair in re.findall(r"(?:\\.|[^,])+", text):
        name, equals, value = re.sub(r"\\(.)", r"\1", pair).strip().partition("=")
        if equals:
            extensions[name] = value
        elif name:
            raise SettingsError(
                f"{EXTENSIONS} cannot be read: write NAME=VALUE,NAME=VALUE, and \\, for a comma in a value"
            )
    return _checked(EXTENSIONS, extensions)


def _checked(config: str, extensions: dict[str, str]) -> dict[str, str]:
    try:
        return checked_extensions(extensions)
    except ValueError as error:
        raise SettingsError(f"{config}: {error}") from None
