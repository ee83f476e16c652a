"""Gets the worker's tokens for OAUTHBEARER without blocking its event loop. `common/oauth.py` has the rules.

One `Tokens` serves all connections of a `Worker`, in each of its event loops and after a fork. The loops share only the
last token, and never wait for each other.

The token function is code of the user, and may hang. A call outlasts its caller, so that a slow one still serves the
next connection. Callers wait for another's call only briefly, and then make their own. This time grows with the number
of running calls, so a function that never returns takes one more thread a minute in the end.

A plain function runs in a thread of its own, which never delays the exit. If the token server is down, a connection
waits up to two seconds before it tries the last token.

A worker renews a shared token in the background, whereas a command renews it at its next connection.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import math
from collections.abc import Mapping
from typing import Any

import attrs
from aiokafka.abc import AbstractTokenProvider

from tautolog.common.oauth import (
    MAX_PAUSE_SECONDS,
    MIN_PAUSE_SECONDS,
    LastToken,
    OAuthToken,
    TokenFetcher,
    without_tuple,
)
from tautolog.worker.connections.own_threads import SLOW_SECONDS, in_own_thread, own_threads
from tautolog.worker.connections.refusals import NoAnswerError

log = logging.getLogger("tautolog.worker")

PROVIDER = "sasl_oauth_token_provider"
CALL_SECONDS = 30.0
"""An async function is cancelled after this time, because it may hold a lock that its next call needs."""
OVERDUE_SECONDS = 5.0
MAX_UNSHARED_CALLS = 8
"""Connections share even a token without an expiry once so many calls are running."""
WARN_SECONDS = 60.0


@attrs.frozen
class _TokenOfProvider(OAuthToken):
    """aiokafka sends any extension of a provider, and some brokers accept more than RFC 7628 allows."""

    extensions: Mapping[str, str] = attrs.field(kw_only=True)


class Tokens:
    """`provider` is the user's setting: a plain or async function, or a token provider of aiokafka.

    The methods raise `NoAnswerError` if there is no token.
    """

    def __init__(self, provider: Any) -> None:
        self.provider = provider
        source = getattr(provider, "source", None)
        self._fetcher = source if isinstance(source, TokenFetcher) else None  # that of a client's file
        self._last = self._fetcher.last if self._fetcher else LastToken()
        self._calls: dict[asyncio.Task[OAuthToken], float] = {}  # the running ones, with the times of their starts
        self._is_slow = False  # a connection has waited in vain since the last token came, so the next ones do not wait
        self._warned = -math.inf

    async def get(self, doubted: OAuthToken | None = None) -> tuple[OAuthToken, bool]:
        """Return the token for a new connection, and whether it is new. A `doubted` one is only a fallback."""
        kept = self._last.kept()
        if kept is not None and kept is not doubted:
            return kept, False
        if (fallback := self._last.fallback()) is None:
            return await self._new(), True
        try:
            async with asyncio.timeout(0 if self._is_slow else SLOW_SECONDS):
                return await self._new(), True
        except TimeoutError:
            self._is_slow = True
        except NoAnswerError:
            pass  # `_forget` warns
        return fallback, False

    async def instead_of(self, refused: OAuthToken) -> OAuthToken:
        """Return a newer token. Until there is one, the old one stays, because other brokers may accept it."""
        kept = self._last.kept()
        if kept is not None and kept is not refused:
            return kept
        return await self._new()

    def has_successor(self, token: OAuthToken) -> bool:
        """Whether a new connection would get a token that expires later than this one, without a wait."""
        kept = self._last.kept()
        return kept is not None and (kept.expires_at or 0) > (token.expires_at or math.inf)

    async def keep_renewed(self) -> None:
        """Renew each token before it expires, also if no connection needs it. Several tasks may run this at once."""
        while True:
            if self._last.begin_renewal() and self._call_to_share() is None:
                self._begin_call()
            await asyncio.sleep(MIN_PAUSE_SECONDS)  # a timer would miss a token of another loop, and a suspension

    async def _new(self) -> OAuthToken:
        while True:
            call, seconds = self._call_to_share() or (self._begin_call(), None)
            await asyncio.wait([call], timeout=seconds)
            if call.cancelled():
                raise NoAnswerError("cannot get a token for authentication: the call was cancelled")
            if call.done():
                return call.result()

    def _call_to_share(self) -> tuple[asyncio.Task[OAuthToken], float] | None:
        """The latest call in this loop and the time to wait for it, unless the caller should make its own."""
        loop = asyncio.get_running_loop()
        calls = [(call, began) for call, began in self._calls.copy().items() if call.get_loop() is loop]
        if not calls or (not self._last.has_expiry() and len(calls) < MAX_UNSHARED_CALLS):
            return None
        call, began = calls[-1]
        seconds = began + min(len(calls) * MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS) - loop.time()
        return (call, seconds) if seconds > 0 else None

    def _begin_call(self) -> asyncio.Task[OAuthToken]:
        loop = asyncio.get_running_loop()
        with own_threads():  # aiokafka advises its token providers to use the default executor
            call = loop.create_task(self._call())
        self._calls[call] = loop.time()
        call.add_done_callback(self._forget)
        return call

    def _forget(self, call: asyncio.Task[OAuthToken]) -> None:
        del self._calls[call]
        if call.cancelled():  # by the end of its loop; in short loops, no call would finish unless a connection waits
            self._is_slow = False
        elif (error := call.exception()) and self._last.fallback():
            self._warn(f"{error}; the worker uses the last one meanwhile")

    async def _call(self) -> OAuthToken:
        text = f"cannot get a token for authentication: no result after {OVERDUE_SECONDS:g} s"
        overdue = asyncio.get_running_loop().call_later(OVERDUE_SECONDS, self._warn, text)
        try:
            token = await self._fetch()
        except Exception as error:  # code of the user, whose server may respond later
            reason = str(error) if self._fetcher else f"the token function has failed: {error!r}"
            raise NoAnswerError(f"cannot get a token for authentication: {reason}") from error
        finally:
            overdue.cancel()
        self._last.replace(token)
        self._is_slow = False
        return token

    async def _fetch(self) -> OAuthToken:
        if self._fetcher is not None:
            return await in_own_thread(self._fetcher.fetch)
        is_object = hasattr(self.provider, "token")
        result = self.provider.token() if is_object else await in_own_thread(self.provider)
        if inspect.isawaitable(result):
            async with asyncio.timeout(CALL_SECONDS):
                result = await result
        result = without_tuple(result)
        token = result if isinstance(result, OAuthToken) else OAuthToken(str(result))
        if is_object and callable(getattr(self.provider, "extensions", None)):
            extensions = {**self.provider.extensions(), **token.extensions}
            return _TokenOfProvider(token.value, expires_at=token.expires_at, extensions=extensions)
        return token

    def _warn(self, text: str) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._warned >= WARN_SECONDS:
            self._warned = now
            log.warning("%s", text)


def tokens_of(settings: Mapping[str, Any]) -> Tokens | None:
    """The tokens that connections with these settings need, if any."""
    if not settings["security_protocol"].startswith("SASL") or settings["sasl_mechanism"] != "OAUTHBEARER":
        return None
    provider = settings[PROVIDER]
    return provider if isinstance(provider, Tokens) else Tokens(provider)


class TokenProvider(AbstractTokenProvider):  # type: ignore[misc]  # aiokafka has no types
    """The tokens of one client of aiokafka, which does not tell its provider of a refusal."""

    def __init__(self, tokens: Tokens) -> None:
        self._tokens = tokens
        self._given: OAuthToken | None = None
        self._doubted: OAuthToken | None = None

    def doubt(self) -> None:
        """Note that a request has failed. The next login tries a new token, because a refusal may be the reason."""
        self._doubted = self._given

    async def token(self) -> str:
        doubted, self._doubted = self._doubted, None
        self._given, _ = await self._tokens.get(doubted)
        return self._given.value

    def extensions(self) -> Mapping[str, str]:
        """Those of the last token. aiokafka calls this right after `token`."""
        return self._given.extensions if self._given else {}
