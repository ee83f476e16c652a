"""Chooses the OAUTHBEARER token for each connection of a worker, without blocking its event loop.

The choice depends on the last token, which `common/oauth.py` calls "kept" and "fallback" in the first two states:

    the last token                              a new connection
    is shared, and far from its expiry          uses it
    may be valid, but is old or not shared      waits two seconds for a new one, and then uses it
    has expired, or there is none               waits for a new one, and fails if the call fails

A token that the caller doubts, because a request with it has failed, moves from the first row to the second. After one
connection has waited these two seconds in vain, the next ones do not wait until a token arrives. If a broker refuses a
token, the second attempt needs another one (`instead_of`).

One `Tokens` serves all connections of a `Worker`, in each of its event loops and after a fork. The loops share only the
last token, and never wait for each other. `token_calls.py` gets the new tokens.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from aiokafka.abc import AbstractTokenProvider

from tautolog.common.oauth import MIN_PAUSE_SECONDS, OAuthToken
from tautolog.worker.connections.own_threads import SLOW_SECONDS
from tautolog.worker.connections.refusals import NoAnswerError
from tautolog.worker.connections.token_calls import TokenCalls

PROVIDER = "sasl_oauth_token_provider"


class Tokens:
    """`provider` is the user's setting: a plain or async function, or a token provider of aiokafka.

    The methods raise `NoAnswerError` if there is no token.
    """

    def __init__(self, provider: Any) -> None:
        self.provider = provider
        self._calls = TokenCalls(provider)
        self._last = self._calls.last

    async def get(self, doubted: OAuthToken | None = None) -> tuple[OAuthToken, bool]:
        """Return the token for a new connection, and whether it is new."""
        kept = self._last.kept()
        if kept is not None and kept is not doubted:
            return kept, False
        fallback = self._last.fallback()
        if fallback is None:
            return await self._calls.new_token(), True
        wait_seconds = 0 if self._calls.is_slow else SLOW_SECONDS
        try:
            async with asyncio.timeout(wait_seconds):
                return await self._calls.new_token(), True
        except TimeoutError:
            self._calls.note_timeout()
        except NoAnswerError:
            pass  # the call has logged its failure
        return fallback, False

    async def instead_of(self, refused: OAuthToken) -> OAuthToken:
        """Return a newer token. Until there is one, the old one stays, because other brokers may accept it."""
        kept = self._last.kept()
        if kept is not None and kept is not refused:
            return kept
        return await self._calls.new_token()

    def has_successor(self, token: OAuthToken) -> bool:
        """Whether a new connection would get a token that expires later than this one, without a wait."""
        kept = self._last.kept()
        if kept is None or kept.expires_at is None or token.expires_at is None:
            return False
        return kept.expires_at > token.expires_at

    async def keep_renewed(self) -> None:
        """Renew each token before it expires, also if no connection needs it. Several tasks may run this at once."""
        while True:
            if self._last.begin_renewal():
                self._calls.renew_in_background()
            await asyncio.sleep(MIN_PAUSE_SECONDS)  # a timer would miss a token of another loop, and a suspension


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
        doubted = self._doubted
        self._doubted = None
        self._given, _ = await self._tokens.get(doubted)
        return self._given.value

    def extensions(self) -> Mapping[str, str]:
        """Those of the last token. aiokafka calls this right after `token`."""
        return self._given.extensions if self._given else {}
