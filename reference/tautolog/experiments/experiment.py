"""Defines what an experiment is, and runs it: each combination of its settings is measured once.

The same seed gives the same rows, with any number of processes.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from typing import Any, TypeAlias

import attrs

from tautolog.common.processes import process_pool

Settings: TypeAlias = Mapping[str, Any]
Row: TypeAlias = dict[str, Any]
"""One result: its settings under Kafka's names, then what was measured."""

HANDLER_MS = 100
"""The time for one message in `burst`. It is here because the real worker and the simulated one must not import each other."""
ANY = "any"


class Impossible(ValueError):  # noqa: N818  # says what a setting is
    """No experiment can run with this setting. The message is one sentence for the user."""


@attrs.frozen(kw_only=True)
class Experiment:
    """One question and how it is answered.

    Attributes:
        name: the name on the command line.
        title: what the experiment shows, as a headline.
        axes: name of a setting -> the values that are compared.
        measure: runs one combination; a function of a module, because it may run in another process.
        measure_all: runs all combinations together, instead of `measure`. It uses real processes, so there is no seed.
        refuse: says why a combination is impossible, or returns None.
        columns: the headline of each measured column in the table.
        none: how the table shows a value that is None.
        advise: recommendations that follow from the rows.
        draw: the chart, as SVG.

    """

    name: str
    title: str
    axes: Mapping[str, tuple[Any, ...]]
    measure: Callable[[int, Settings], Row] | None = None
    measure_all: Callable[[Sequence[Settings]], Iterable[Row]] | None = None
    refuse: Callable[[Settings], str | None] = lambda _settings: None
    columns: Mapping[str, str]
    none: str = "never"
    advise: Callable[[Sequence[Row]], list[str]]
    draw: Callable[[Sequence[Row]], str]

    def combinations(self, chosen: Mapping[str, str] | None = None) -> list[Settings]:
        """Return every possible combination of the settings. `chosen` replaces the values of some settings, as texts.

        Raises `Impossible` for an unknown setting or value, or if no combination is possible.
        """
        axes = dict(self.axes)
        for name, text in (chosen or {}).items():
            if name not in axes:
                raise Impossible(f"{name}: {self.name} has no such setting; choose one of {', '.join(axes)}")
            axes[name] = (_parsed(name, text, axes[name]),)
        refusals: list[str] = []
        possible: list[Settings] = []
        for values in product(*axes.values()):
            settings = dict(zip(axes, values, strict=True))
            refusal = self.refuse(settings)
            if refusal is None:
                possible.append(settings)
            else:
                refusals.append(refusal)
        if not possible:
            raise Impossible(refusals[0])
        return possible

    def run(self, seed: int, combinations: Sequence[Settings]) -> Iterator[Row]:
        """Measure each combination, in this order, on all processors."""
        if self.measure_all is not None:
            yield from self.measure_all(combinations)
            return
        assert self.measure is not None
        one = partial(self.measure, seed)
        jobs = min(os.cpu_count() or 1, len(combinations))
        if jobs == 1:
            yield from map(one, combinations)
            return
        with process_pool(jobs) as pool:
            try:
                yield from pool.map(one, combinations)
            finally:
                pool.shutdown(cancel_futures=True)


def _parsed(name: str, text: str, known: tuple[Any, ...]) -> Any:
    """Convert the text of a user to the type of the known values. A word must be one of them."""
    words = {spelled(value): value for value in known}
    if text in words:
        return words[text]
    if type(known[0]) is int:
        if text.isascii() and text.isdecimal() and 0 < int(text) < 2**31:
            return int(text)
        raise Impossible(f"{name}={text}: expected a number greater than 0")
    raise Impossible(f"{name}={text}: choose one of {', '.join(words)}")


def spelled(value: Any) -> str:
    """Return a value as in Kafka's configs."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def merged(rows: Sequence[Row], axes: Mapping[str, tuple[Any, ...]]) -> list[Row]:
    """Merge rows that differ in one setting only and have the same result. The value of this setting becomes `any`."""
    result = [dict(row) for row in rows]
    for axis in reversed(list(axes)):
        values = {row[axis] for row in result} - {ANY}
        groups: dict[tuple[Any, ...], list[Row]] = {}
        for row in result:
            groups.setdefault(tuple(value for name, value in row.items() if name != axis), []).append(row)
        result = []
        for group in groups.values():
            same = len(values) > 1 and {row[axis] for row in group} == values
            result += [{**group[0], axis: ANY}] if same else group
    return result
