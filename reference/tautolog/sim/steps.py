"""Calls a function after each step of a simulated broker. The broker does not know it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.core.errors import InvariantBroken
from tautolog.sim.guarantees import Guarantee

STEPS: Final = ("start", "receive", "wake", "durable", "answered", "store_answered", "disconnected", "leave", "stop")
"""The methods of a node that are its steps (`tautolog.net.server.node.ServedNode`)."""


class BrokenInvariant(InvariantBroken):
    """An invariant does not hold. `node_id` is the broker that shows it. A broker never contains this exception.

    `text` says what is wrong, and `guarantee` what a user loses by it.
    """

    def __init__(self, node_id: int, text: str, guarantee: Guarantee) -> None:
        super().__init__(text)
        self.node_id = node_id
        self.guarantee = guarantee


def guarantee_of(error: BaseException | None) -> Guarantee | None:
    """The guarantee that is broken if a broker stops with this error. None for an ordinary exception."""
    return error.guarantee if isinstance(error, BrokenInvariant) else None


def after_each_step(broker: Any, observe: Callable[[Any], None]) -> None:
    """Call `observe` after each step of `broker`, also after one that raised an error.

    It gets the body of the request that the broker has handled, or None.
    """
    started = False

    def observed(step: Callable[..., None]) -> Callable[..., None]:
        def run(*arguments: Any) -> None:
            nonlocal started
            try:
                step(*arguments)
            except Exception:
                if started:  # a start that fails has not read the disk
                    observe(None)
                raise
            started = True
            observe(getattr(arguments[-1], "body", None))

        return run

    for name in STEPS:
        setattr(broker, name, observed(getattr(broker, name)))
