"""Calls a function after each step of a simulated broker. The broker does not know it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tautolog.sim import probes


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

    for step in probes.STEPS:
        step.replace(broker, observed(step.of(broker)))
