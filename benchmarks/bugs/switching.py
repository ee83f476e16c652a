"""What a switch does when it runs: it evaluates the right code, and asks whether to go on as its mutant.

Each process that a test starts may import this module, so it needs only the standard library.
"""

from __future__ import annotations

import mmap
import operator
import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

_VARIABLE = "MUTANT_STATE_FILE"
_ON, _REACHED, _DIFFERS = range(3)
_NO_FLAGS = "---"
_SET = ord("x")


class Switches:
    """The functions that the changed modules call. `decide` gets the name of a mutant, and whether it differs."""

    def __init__(self, decide: Callable[[str, bool], bool]) -> None:
        self._decide = decide

    def constant(self, name: str, value: object, wrong: bool) -> object:  # noqa: FBT001  # generated code calls it
        return wrong if self._decide(name, bool(value) != wrong) else value

    def boundary(self, name: str, left: Any, right: Any, comparison: str, wrong_comparison: str) -> object:
        value = getattr(operator, comparison)(left, right)
        wrong = getattr(operator, wrong_comparison)(left, right)
        return wrong if self._decide(name, value != wrong) else value

    def skips(self, name: str) -> bool:
        return self._decide(name, True)  # noqa: FBT003  # a statement is taken to have an effect


class SharedState:
    """Which mutant is on, and which ones were reached or would have differed, for a process and all that it starts.

    The state is a mapped file with a line for each mutant: three flags, and then its name.
    """

    def __init__(self) -> None:
        self._positions: dict[str, int] = {}
        if _VARIABLE in os.environ:
            self._open(Path(os.environ[_VARIABLE]))

    def begin(self, path: Path, names: Iterable[str], on: str | None) -> None:
        """Use a new file from now on, also in the processes that this one starts."""
        path.write_text("".join(f"{_NO_FLAGS}{name}\n" for name in names), encoding="ascii")
        os.environ[_VARIABLE] = str(path)
        self._open(path)
        if on is not None:
            self._memory[self._positions[on] + _ON] = _SET

    def decide(self, name: str, differs: bool) -> bool:  # noqa: FBT001  # generated code calls it
        """Whether the code goes on as this mutant. Without a file, as during the collection of tests, it never does."""
        if (position := self._positions.get(name)) is None:
            return False
        self._memory[position + _REACHED] = _SET
        if differs:
            self._memory[position + _DIFFERS] = _SET
        return differs and self._memory[position + _ON] == _SET

    def take(self) -> dict[str, bool]:
        """Return the mutants that were reached since the last call, each with whether it has differed."""
        reached = {}
        for name, position in self._positions.items():
            if self._memory[position + _REACHED] == _SET:
                reached[name] = self._memory[position + _DIFFERS] == _SET
                self._memory[position + _REACHED] = self._memory[position + _DIFFERS] = ord(_NO_FLAGS[0])
        return reached

    def _open(self, path: Path) -> None:
        with path.open("r+b") as file:
            self._memory = mmap.mmap(file.fileno(), 0)
        self._positions = {}
        position = 0
        for line in self._memory[:].decode("ascii").splitlines(keepends=True):
            self._positions[line[len(_NO_FLAGS) : -1]] = position
            position += len(line)


STATE = SharedState()
SHARED = Switches(STATE.decide)
