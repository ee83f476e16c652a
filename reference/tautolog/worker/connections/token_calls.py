"""Calls the user's token function, which may be slow, fail, or hang. `tokens.py` decides when a call is needed.

A call outlasts its caller, so that a slow one still serves the next connection. A caller joins the latest call of its
event loop while that is young, and otherwise begins another one. With N running calls, "young" means N seconds, but at
most a minute. So a function that never returns takes one more thread a minute in the end.

A plain function runs in a thread of its own, which never delays the exit.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import math
from collections.abc import Mapping
from typing import Any, NamedTuple

import attrs

from tautolog.common.oauth import (
    MAX_PAUSE_SECONDS,
    MIN_PAUSE_SECONDS,
    LastToken,
    OAuthToken,
    TokenFetcher,
    without_tuple,
)
from tautolog.worker.connections.own_threads import in_own_thread, own_threads
from tautolog.worker.connections.refusals import NoAnswerError

log = logging.getLogger("tautolog.worker")

CALL_SECONDS = 30.0
"""An async function is cancelled after this time, because it may hold a lock that its next call needs."""
OVERDUE_SECONDS = 5.0
MAX_UNSHARED_CALLS = 8
"""Connections share even a token without an expiry once so many calls are running."""
WARN_SECONDS = 60.0
_FAILURE = "cannot get a token for authentication"


@attrs.frozen
class _TokenOfProvider(OAuthToken):
    """aiokafka sends any extension of a provider, and some brokers accept more than RFC 7628 allows."""

    extensions: Mapping[str, str] = attrs.field(kw_only=True)


class _YoungCall(NamedTuple):
    task: asyncio.Task[OAuthToken]
    seconds_left: float


class TokenCalls:
    """The running calls of one provider, in all event loops.

    Attributes:
        last: The token of the last call that has succeeded.
        is_slow: Whether a caller has waited in vain since that call, as `note_timeout` reports.

    """

    def __init__(self, provider: Any) -> None:
        self._provider = provider
        source = getattr(provider, "source", None)
        self._fetcher = source if isinstance(source, TokenFetcher) else None  # that of a client's config file
        self.last = self._fetcher.last if self._fetcher else LastToken()
        self.is_slow = False
        self._start_times: dict[asyncio.Task[OAuthToken], float] = {}
        self._warned_at = -math.inf

    async def new_token(self) -> OAuthToken:
        """Return the result of a call. Raises `NoAnswerError`. If the caller is cancelled, the call goes on."""
        while (young := self._young_call()) is not None:
            await asyncio.wait([young.task], timeout=young.seconds_left)
            if young.task.done():
                return _result(young.task)
        own = self._begin()
        await asyncio.wait([own])
        return _result(own)

    def renew_in_background(self) -> None:
        """Begin a call, unless a young one is running."""
        if self._young_call() is None:
            self._begin()

    def note_timeout(self) -> None:
        """Note that a caller has stopped waiting for `new_token`."""
        self.is_slow = True

    def _young_call(self) -> _YoungCall | None:
        """Return the call that a caller should join, if there is one."""
        loop = asyncio.get_running_loop()
        start_times = self._start_times.copy()  # other threads change it
        tasks = [task for task in start_times if task.get_loop() is loop]
        if not tasks:
            return None
        if not self.last.has_expiry() and len(tasks) < MAX_UNSHARED_CALLS:
            return None  # each connection gets its own token
        latest = tasks[-1]
        young_seconds = min(len(tasks) * MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS)
        seconds_left = start_times[latest] + young_seconds - loop.time()
        return _YoungCall(latest, seconds_left) if seconds_left > 0 else None

    def _begin(self) -> asyncio.Task[OAuthToken]:
        loop = asyncio.get_running_loop()
        with own_threads():  # aiokafka advises its token providers to use the default executor
            task = loop.create_task(self._call())
        self._start_times[task] = loop.time()
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[OAuthToken]) -> None:
        del self._start_times[task]
        if task.cancelled():
            # Its loop has ended. In short loops, no call would ever finish unless a connection waits for it.
            self.is_slow = False
        elif (error := task.exception()) and self.last.fallback():
            self._warn(f"{error}; the worker uses the last one meanwhile")

    async def _call(self) -> OAuthToken:
        text = f"{_FAILURE}: no result after {OVERDUE_SECONDS:g} s"
        overdue = asyncio.get_running_loop().call_later(OVERDUE_SECONDS, self._warn, text)
        try:
            token = await self._fetch()
        except Exception as error:  # code of the user, whose server may respond later
            reason = str(error) if self._fetcher else f"the token function has failed: {error!r}"
            raise NoAnswerError(f"{_FAILURE}: {reason}") from error
        finally:
            overdue.cancel()
        self.last.replace(token)
        self.is_slow = False
        return token

    async def _fetch(self) -> OAuthToken:
        provider = self._provider
        if self._fetcher is not None:
            return await in_own_thread(self._fetcher.fetch)
        if not hasattr(provider, "token"):
            return await _as_token(await in_own_thread(provider))
        token = await _as_token(provider.token())
        if not callable(getattr(provider, "extensions", None)):
            return token
        extensions = {**provider.extensions(), **token.extensions}
        return _TokenOfProvider(token.value, expires_at=token.expires_at, extensions=extensions)

    def _warn(self, text: str) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._warned_at >= WARN_SECONDS:
            self._warned_at = now
            log.warning("%s", text)


def _result(task: asyncio.Task[OAuthToken]) -> OAuthToken:
    if task.cancelled():
        raise NoAnswerError(f"{_FAILURE}: the call was cancelled")
    return task.result()


async def _as_token(result: Any) -> OAuthToken:
    """Convert what a plain or an async function has returned."""
    if inspect.isawaitable(result):
        async with asyncio.timeout(CALL_SECONDS):
            result = await result
    result = without_tuple(result)
    return result if isinstance(result, OAuthToken) else OAuthToken(str(result))
