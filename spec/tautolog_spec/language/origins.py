"""Tells the loader of a model file about each part that is created, so that it can warn of one that no model lists.

The variables of a file do not show such a part: a second `def take` replaces the first one, and a part in a list or in
a function has no variable. Names do not identify it either, because two parts may have the same one.

The loader also learns where Python decides something about a `Step` or a formula, which the source does not show.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum, auto
from typing import Any, Final, Protocol

import attrs


@attrs.frozen(eq=False)
class Origin:
    """The identity of a part. For a copy that `attrs.evolve` has made, `original` is the identity of its original."""

    original: Origin | None


class Decision(Enum):
    """What Python decides while a file runs. Correct helpers need both, so only the source can tell a slip."""

    TRUTH_OF_STEP = auto()
    FORMULA_EQUALS_BOOL = auto()


class Observer(Protocol):
    """Learns what the code of a model creates."""

    def created(self, part: Any) -> None:
        """There is a new update, action, invariant, lemma, `Reachable` or `Liveness`."""

    def derives_from(self, model: Any) -> None:
        """The language makes a variant of this model, which may rightly lack some of its parts."""

    def decided(self, decision: Decision) -> None:
        """The running line has asked for this decision."""


_OBSERVER: Final[ContextVar[Observer | None]] = ContextVar("observer", default=None)


@contextmanager
def observed_by(observer: Observer | None) -> Iterator[None]:
    """Report the parts that this block creates."""
    token = _OBSERVER.set(observer)
    try:
        yield
    finally:
        _OBSERVER.reset(token)


@contextmanager
def deriving_from(model: object) -> Iterator[None]:
    """The block makes a variant of a model. Its copies are not reported, because the user has not written them."""
    if (observer := _OBSERVER.get()) is not None:
        observer.derives_from(model)
    with observed_by(None):
        yield


def report(decision: Decision) -> None:
    """Tell the observer, if there is one."""
    if (observer := _OBSERVER.get()) is not None:
        observer.decided(decision)


@attrs.frozen(eq=False)
class Part:
    """Something that has an effect only if a model lists it."""

    # `attrs.evolve` passes the value of the original, so the converter links the copy to it.
    # The alias lets the constructor take the keys of `attrs.asdict`.
    _origin: Origin = attrs.field(default=None, converter=Origin, kw_only=True, repr=False, alias="_origin")

    def __attrs_post_init__(self) -> None:
        """Report the part."""
        if (observer := _OBSERVER.get()) is not None:
            observer.created(self)


def originals(part: Part) -> Iterator[Origin]:
    """The identities of the parts from which this one was copied, directly or not."""
    origin = identity(part)
    while origin.original is not None:
        origin = origin.original
        yield origin


def identity(part: Part) -> Origin:
    """What `originals` gives for a copy of this part."""
    return part._origin  # noqa: SLF001  # users do not need it
