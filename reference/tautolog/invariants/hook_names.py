"""Tells a misspelt hook of a rule from a method that the rule has for its own use.

A rule may have any other methods. So a method counts as a misspelt hook only if all of this is true:

* its name is similar to that of a hook, and the rule does not override that hook;
* it takes as many arguments as that hook;
* no method of the rule uses it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from difflib import get_close_matches
from inspect import unwrap
from types import CodeType, FunctionType
from typing import Final

_MIN_SIMILARITY: Final = 0.7
"""It also covers another tense, such as `appended` for `appending`."""


def refuse_misspelt_hooks(rule: type, base: type, hooks: Collection[str]) -> None:
    """Raise `TypeError` if a subclass of `base` has a method that was meant to be one of the `hooks`."""
    members = [member for owner in rule.__mro__ if owner not in base.__mro__ for member in vars(owner).items()]
    unused_hooks = [hook for hook in hooks if getattr(rule, hook) is getattr(base, hook)]
    for name, method in members:
        if name.startswith("_") or name in hooks or not isinstance(method, FunctionType):
            continue
        if any(name in _names_used_by(other) for _, other in members if other is not method):
            continue
        for hook in get_close_matches(name, unused_hooks, cutoff=_MIN_SIMILARITY):
            if _argument_count(method) == _argument_count(getattr(base, hook)):
                raise TypeError(
                    f"{rule.__name__}.{name} is no hook, so it would check nothing. Did you mean {hook}? "
                    "If it is a helper, begin its name with an underscore."
                )


def _argument_count(function: FunctionType) -> int:
    count: int = unwrap(function).__code__.co_argcount
    return count


def _names_used_by(member: object) -> Iterator[str]:
    """The attributes and global names in the code of a method or a property, and of its inner functions."""
    function = member.fget if isinstance(member, property) else member
    codes = [getattr(unwrap(function), "__code__", None)] if callable(function) else []
    while codes:
        code = codes.pop()
        if isinstance(code, CodeType):
            yield from code.co_names
            codes += code.co_consts
