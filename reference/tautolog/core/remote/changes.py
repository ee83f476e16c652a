"""Asks the controller for a change of the state of tiered storage."""

from __future__ import annotations

from functools import partial
from typing import Final, cast

from tautolog.core.channel import ControllerChannel
from tautolog.core.remote.tasks import LONGEST_BACKOFF_MS, Task, longer
from tautolog.core.runtime.node import Failure, Outcome
from tautolog.core.runtime.slices import Work
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest, AlterRemoteLogResponse
from tautolog.protocol.messages.api_keys import ALTER_REMOTE_LOG

_TIMEOUT_MS: Final = 5000
_IMAGE_MS: Final = 250
"""The image of a broker has a committed change a moment after the answer."""


def asking(task: Task, channel: ControllerChannel, request: AlterRemoteLogRequest) -> Work:
    """Send a request again and again. The task must end when the image has the change, or shows that it cannot get it.

    The answer decides nothing: after an error or a timeout, an earlier copy of the request may still have succeeded.
    """
    backoff_ms = _IMAGE_MS
    while True:
        outcome: Outcome = yield from task.outcome(
            partial(channel.send, ALTER_REMOTE_LOG, (0, 0), request, timeout_ms=_TIMEOUT_MS)
        )
        yield from task.sleep(backoff_ms)
        if (
            backoff_ms < longer(backoff_ms) == LONGEST_BACKOFF_MS
        ):  # once, and not for a refusal that the image will soon explain
            task.warn(f"waits for the controller: {_text(outcome)}; if this persists, see `tautolog cluster health`")
        backoff_ms = longer(backoff_ms)


def _text(outcome: Outcome) -> str:
    if isinstance(outcome, Failure):
        return outcome.text or outcome.kind.name
    message = outcome.message
    return ErrorCode(
        message.error_code if isinstance(message, AlterRemoteLogResponse) else cast("ErrorCode", message)
    ).name
