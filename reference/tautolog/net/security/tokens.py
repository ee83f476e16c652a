"""Checks the JSON Web Tokens of OAUTHBEARER with PyJWT, against the key set (JWKS) of an identity provider (KIP-768).

A login never waits for the network. A thread reads the key set again after `sasl.oauthbearer.jwks.endpoint.refresh.ms`, and soon after a
token with an unknown key. If that fails, the old keys stay valid. Only public keys count, and the key decides the algorithm.
"""

from __future__ import annotations

import json
import threading
from typing import Final

import jwt

from tautolog.core.security.scram import LoginError
from tautolog.net.node import Say
from tautolog.net.security.client import read_url
from tautolog.net.security.settings import Settings, SettingsError

URL: Final = "sasl.oauthbearer.jwks.endpoint.url"

_INVALID: Final = (jwt.PyJWTError, ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError)
"""PyJWT lets some errors of unusual JSON pass."""


class Tokens:
    """The keys and the expected claims of one listener. Raises `SettingsError` if the key set cannot be read."""

    def __init__(self, settings: Settings, say: Say) -> None:
        self._url = settings.get("sasl.oauthbearer.jwks.endpoint.url", "")
        if not self._url:
            raise SettingsError(f"OAUTHBEARER needs {URL}: an https: address, or file:PATH with a key set")
        audience = settings.get("sasl.oauthbearer.expected.audience", "").split(",")
        self._audience = [one.strip() for one in audience if one.strip()] or None
        self._issuer = settings.get("sasl.oauthbearer.expected.issuer") or None
        for claim, expected, unverified in (
            ("audience", self._audience, settings.get("sasl.oauthbearer.allow.unverified.audience", "")),
            ("issuer", self._issuer, settings.get("sasl.oauthbearer.allow.unverified.issuer", "")),
        ):
            if expected is None and unverified.lower() != "true":
                raise SettingsError(f"OAUTHBEARER needs sasl.oauthbearer.expected.{claim}, to refuse tokens for others")
        self._user_claim = settings.get("sasl.oauthbearer.sub.claim.name", "")
        self._skew_s = int(settings.get("sasl.oauthbearer.clock.skew.seconds", 0))
        self._refresh_s = _seconds(settings.get("sasl.oauthbearer.jwks.endpoint.refresh.ms", ""))
        self._pause_s = _seconds(settings.get("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", ""))
        self._say = say
        self._keys = self._read()
        self._outdated = threading.Event()

    def start(self) -> None:
        """Keep the keys up to date from now on."""
        threading.Thread(target=self._refresh, name="key set", daemon=True).start()

    def check(self, token: bytes) -> tuple[str, int]:
        """Return the user of a token, and the time of day at which it expires, in milliseconds. Raises `LoginError`."""
        keys = self._keys
        try:
            key = keys.get(jwt.get_unverified_header(token).get("kid", next(iter(keys))))
            if key is None:
                self._outdated.set()
                raise LoginError("the key of the token is not in the key set")
            claims = jwt.decode(
                token,
                key,
                [key.algorithm_name],
                {"require": ["exp", self._user_claim], "verify_aud": self._audience is not None},
                audience=self._audience,
                issuer=self._issuer,
                leeway=self._skew_s,
            )
        except _INVALID as error:
            raise LoginError(f"invalid token: {error}") from None
        user = claims[self._user_claim]
        if not isinstance(user, str):
            raise LoginError(f"invalid token: the claim {self._user_claim} is no text")
        return user, int(claims["exp"]) * 1000

    def _read(self) -> dict[str | None, jwt.PyJWK]:
        text = read_url(URL, self._url)
        try:
            listed = json.loads(text)["keys"]
            public = [key for key in listed if key["kty"] != "oct" and key.get("use", "sig") == "sig"]
            return {key.key_id: key for key in jwt.PyJWKSet(public).keys}
        except _INVALID:
            raise SettingsError(f"{URL}={self._url}: this is no key set with a public key for signatures") from None

    def _refresh(self) -> None:
        while True:
            self._outdated.wait(self._refresh_s)
            self._outdated.clear()
            try:
                self._keys = self._read()
            except SettingsError as error:
                self._say("warning", f"{error}; the old keys stay valid")
                self._outdated.set()
            threading.Event().wait(self._pause_s)  # clients must not be able to flood the identity provider


def _seconds(milliseconds: str) -> float:
    return min(max(int(milliseconds), 1) / 1000, threading.TIMEOUT_MAX / 2)
