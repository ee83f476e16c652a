"""Checks the JSON Web Tokens of OAUTHBEARER with PyJWT, against the key set (JWKS) of an identity provider (KIP-768).

A login never waits for the network. A thread reads the key set again after `sasl.oauthbearer.jwks.endpoint.refresh.ms`, and soon after a
token with an unknown key. If that fails, the old keys stay valid. Only public keys count, and the key decides the algorithm:
its `alg`, or else each algorithm of its kind.

An RSA key without an `alg` allows RS256 to RS512 and PS256 to PS512. Each standard claim must have its type of RFC 7519, and a string
must not be blank. A refused client gets only the challenge of RFC 7628, and fails after its next message.
"""

from __future__ import annotations

import contextlib
import json
import threading
import time
from typing import Any, Final

import jwt

from tautolog.net.security import tls
from tautolog.net.security.settings import Settings, SettingsError, without_secret
from tautolog.net.security.web import read_url
from tautolog.net.server.node import Say
from tautolog.protocol.scram import LoginError

URL: Final = "sasl.oauthbearer.jwks.endpoint.url"

_INVALID: Final = (jwt.PyJWTError, ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError)
"""PyJWT lets some errors of unusual JSON pass."""
_OF_RSA: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
_LATEST_S: Final = 2**63 // 1000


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
                raise SettingsError(
                    f"OAUTHBEARER needs sasl.oauthbearer.expected.{claim}, to reject tokens that were issued for other services"
                )
        self._user_claim = settings.get("sasl.oauthbearer.sub.claim.name", "")
        self._scope_claim = settings.get("sasl.oauthbearer.scope.claim.name", "")
        self._skew_s = int(settings.get("sasl.oauthbearer.clock.skew.seconds", 0))
        self._refresh_s = _seconds(settings.get("sasl.oauthbearer.jwks.endpoint.refresh.ms", ""))
        self._pause_s = _seconds(settings.get("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", ""))
        self._tls_options = tls.provider_options(settings, self._url)
        self._say = say
        self._keys = self._read()
        self._outdated = threading.Event()

    def start(self) -> None:
        """Keep the keys up to date from now on."""
        threading.Thread(target=self._refresh, name="key set", daemon=True).start()

    def check(self, token: bytes) -> tuple[str, int]:
        """Return the user of a token, and the time of day at which it expires, in milliseconds. Raises `LoginError`."""
        try:
            claims = self._verified(token)
        except _INVALID as error:
            raise LoginError(f"invalid token: {error}") from None
        for name, is_valid in (
            (self._user_claim, _is_name),
            *((name, _is_time) for name in ("exp", "iat", "nbf")),
            *((name, _is_texts) for name in ("aud", self._scope_claim)),
            *((name, _is_name) for name in ("iss", "jti")),
        ):
            if claims.get(name) is not None and not is_valid(claims[name]):
                raise LoginError(f"invalid token: the claim {name} is empty or has a wrong type")
        return claims[self._user_claim], int(claims["exp"]) * 1000

    def _verified(self, token: bytes) -> dict[str, Any]:
        """Return the claims. A token without a key id may belong to each key."""
        header = jwt.get_unverified_header(token)
        named = [key for key in self._keys if header.get("kid", key.key_id) == key.key_id]
        for key in (key for key in named if key.algorithm_name == header.get("alg")):
            with contextlib.suppress(jwt.InvalidSignatureError):
                return jwt.decode(
                    token,
                    key,
                    [key.algorithm_name],
                    {"require": ["exp", self._user_claim], "verify_aud": self._audience is not None},
                    audience=self._audience,
                    issuer=self._issuer,
                    leeway=self._skew_s,
                )
        if not named or "kid" not in header:
            self._outdated.set()
            raise LoginError(
                "the key of the token is not in the key set: check the token's issuer and sasl.oauthbearer.jwks.endpoint.url"
            )
        raise LoginError("invalid token: its signature or its algorithm does not fit its key")

    def _read(self) -> list[jwt.PyJWK]:
        text = read_url(URL, self._url, self._tls_options)
        keys = []
        with contextlib.suppress(*_INVALID):
            keys = [key for listed in json.loads(text)["keys"] for key in _for_signatures(listed)]
        if not keys:
            raise SettingsError(
                f"{URL}={without_secret(self._url)}: this is not a key set (JWKS) with a public signing key"
            )
        return keys

    def _refresh(self) -> None:
        while True:
            self._outdated.wait(self._refresh_s)
            self._outdated.clear()
            try:
                self._keys = self._read()
            except SettingsError as error:
                self._say("warning", f"{error}; the old keys stay valid")
                self._outdated.set()
            time.sleep(self._pause_s)  # clients must not be able to flood the identity provider


def _for_signatures(listed: Any) -> list[jwt.PyJWK]:
    """Return one entry of a key set once for each of its algorithms. An unusable entry does not spoil the others."""
    try:
        if listed["kty"] == "oct" or listed.get("use", "sig") != "sig":
            return []
        if listed["kty"] == "RSA" and not listed.get("alg"):
            return [jwt.PyJWK(listed, algorithm) for algorithm in _OF_RSA]
        return [jwt.PyJWK(listed)]  # a curve has only one algorithm
    except (*_INVALID, NotImplementedError):
        return []


def _is_name(value: object) -> bool:
    return isinstance(value, str) and bool(value.strip())


def _is_time(value: Any) -> bool:
    return type(value) in {int, float} and 0 <= value < _LATEST_S


def _is_texts(value: object) -> bool:
    return isinstance(value, str) or (isinstance(value, list) and all(isinstance(item, str) for item in value))


def _seconds(milliseconds: str) -> float:
    return min(max(int(milliseconds), 1) / 1000, threading.TIMEOUT_MAX / 2)
