"""Each public method of a rule is a hook, or is marked as `@no_hook`. So a misspelt hook cannot pass in silence."""

from __future__ import annotations

from collections.abc import Callable, Collection
from difflib import get_close_matches
from types import FunctionType
from typing import Any, Final, TypeVar

F = TypeVar("F", bound=Callable[..., Any])
_MARKED: Final[set[object]] = set()


def no_hook(method: F) -> F:
    """Mark a public method of a rule that other code calls, and not the observer."""
    _MARKED.add(method)
    return method


def refuse_misspelt_hooks(rule: type, hooks: Collection[str]) -> None:
    """Raise `TypeError` if a rule has a public method that is neither one of the `hooks` nor marked."""
    for owner in rule.__mro__:
        for name, method in vars(owner).items():
            is_public = isinstance(method, FunctionType) and not name.startswith("_")
            if is_public and name not in hooks and method not in _MARKED:
                similar = " or ".join(get_close_matches(name, hooks, n=2))
                guess = similar and f" Did you mean {similar}?"
                raise TypeError(
                    f"{rule.__name__}.{name} is no hook, so it would check nothing.{guess} "
                    "If it is a helper, begin its name with an underscore, or mark it with @no_hook."
                )
