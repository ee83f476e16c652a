"""Notices code that reads a mock or `caplog` after the seeds, such as the teardown of a fixture.

Each seed runs in a copy of the memory. So such code finds no call and no line, and `assert_not_called` always holds.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

import pytest

from tautolog.testing.simulation.patches import mocks
from tautolog.testing.simulation.programs import ACCEPT

_CALLS: Final = ("called", "call_count", "call_args", "call_args_list", "mock_calls")
_AWAITS: Final = ("await_count", "await_args", "await_args_list")
_TOOLS: Final = ("unittest.mock", "mock.", "pytest_mock", "_pytest.logging")


def watch(doubts: list[str]) -> None:
    """Add a sentence to `doubts` for each line that reads one of them, for the rest of this process."""

    def watched(read: Callable[..., Any], what: str) -> Callable[..., Any]:
        def noting(*arguments: Any, **options: Any) -> Any:
            frame: FrameType = sys._getframe(1)  # noqa: SLF001  # documented
            if not frame.f_code.co_name.endswith("_mock_call"):  # a mock that is called counts its calls
                while frame.f_back and str(frame.f_globals.get("__name__")).startswith(_TOOLS):
                    frame = frame.f_back
                text = (
                    f"{os.path.relpath(frame.f_code.co_filename)}:{frame.f_lineno} reads {what} after the seeds have ended. It sees "
                    "nothing of them, because each seed has its own copy of the memory. Move the check into the test. "
                    + ACCEPT
                )
                doubts.extend({text}.difference(doubts))
            return read(*arguments, **options)

        return noting

    owners: list[tuple[type, tuple[str, ...], str]] = [
        (pytest.LogCaptureFixture, ("records", "text", "get_records"), "caplog")
    ]
    for mock in mocks():
        owners += [
            (mock.NonCallableMock, _CALLS, "the calls of a mock"),
            (mock.AsyncMockMixin, _AWAITS, "the calls of a mock"),
        ]
    for owner, names, what in owners:
        for name in vars(owner).keys() & names:
            member = vars(owner)[name]
            setattr(
                owner,
                name,
                member.getter(watched(member.fget, what)) if hasattr(member, "fget") else watched(member, what),
            )
