"""Lets Hypothesis choose the inputs of a simulated test, and shrink those of a failure.

Hypothesis runs outside of the worlds, and each seed gets one example, so inputs add no runs. The example of a seed does
not depend on which other seeds run: the seeds form blocks, and each block is one search of Hypothesis, within which it
avoids equal examples and repeats values. It also draws constants from the user's code, so an edit may change the
examples. A plan therefore has the values themselves.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from random import Random  # noqa: TID251  # it is seeded
from typing import Any, Final

import hypothesis
from hypothesis import strategies
from hypothesis.errors import NoSuchExample

Inputs = dict[str, Any]
"""The value of each argument."""

BLOCK: Final = 20
"""The number of seeds in a block. Hypothesis keeps the first tenth of a search small, so a test with few seeds needs a
short one."""
SHRINK_RUNS: Final = 100
"""How many smaller inputs may be tried."""


class Examples:
    """The inputs of all seeds. Its methods raise `TypeError` for a value that a plan cannot keep."""

    def __init__(self, by_name: Mapping[str, strategies.SearchStrategy[Any]]) -> None:
        values = strategies.tuples(*by_name.values())  # `fixed_dictionaries` would shuffle the names
        self._strategy = values.map(lambda drawn: dict(zip(by_name, drawn, strict=True)))
        self._blocks: dict[int, list[str]] = {}

    def of_seed(self, seed: int) -> Inputs:
        """The example of a seed."""
        block, position = divmod(seed, BLOCK)
        if block not in self._blocks:
            texts: list[str] = []
            self._search(block, texts.append)
            # Each search begins with the simplest example, which only seed 0 needs.
            self._blocks[block] = texts[1:] if block and texts[1:] else texts
        texts = self._blocks[block]
        inputs: Inputs = json.loads(texts[position % len(texts)])  # a small strategy has fewer examples than a block
        return inputs

    def shrink(self, seed: int, inputs: Inputs, fails: Callable[[Inputs], bool]) -> Inputs:
        """Return the simplest inputs that are found to fail, as those of this seed do.

        Hypothesis shrinks only what it has drawn, so the search of the block is repeated. The earlier examples have
        passed with other seeds and faults. Each shorter one runs again, because Hypothesis would never try it twice.
        """
        original = json.dumps(inputs)
        verdicts = {original: True}
        has_failed = False

        def is_failure(text: str) -> bool:
            nonlocal has_failed
            if text not in verdicts:
                if len(verdicts) > SHRINK_RUNS or (not has_failed and len(text) > len(original)):
                    return False
                verdicts[text] = fails(json.loads(text))
            has_failed |= verdicts[text]
            return verdicts[text]

        return self._search(seed // BLOCK, is_failure) or inputs

    def _search(self, block: int, is_wanted: Callable[[str], object]) -> Inputs | None:
        """Show the examples of a block to `is_wanted` as JSON. Return the simplest that it accepts."""
        settings = hypothesis.settings(
            max_examples=BLOCK + 1,
            database=None,
            deadline=None,
            derandomize=False,
            phases=[hypothesis.Phase.generate, hypothesis.Phase.shrink],
            verbosity=hypothesis.Verbosity.quiet,
        )

        def condition(inputs: Inputs) -> bool:
            for name, value in inputs.items():
                _require_json(name, value)
            return bool(is_wanted(json.dumps(inputs)))

        chance = Random(block)  # noqa: S311  # no secret
        with suppress(NoSuchExample):
            return hypothesis.find(self._strategy, condition, settings=settings, random=chance)
        return None


def _require_json(name: str, value: object) -> None:
    """`json` would also take a tuple, an enum, or a number as a key, but the test would get something else back."""
    if type(value) is list:
        for item in value:
            _require_json(name, item)
    elif type(value) is dict and all(type(key) is str for key in value):
        for item in value.values():
            _require_json(name, item)
    elif not (value is None or type(value) in {bool, int, str} or (type(value) is float and math.isfinite(value))):
        raise TypeError(
            f"inputs[{name!r}] has drawn {value!r:.200}, which a plan cannot keep as JSON. Draw only lists, dicts with "
            "strings as keys, strings, finite numbers, booleans and None, as with .map(list) or .map(str)."
        )
