"""The command that runs a module of this package in a new process."""

import sys
from typing import Final


def module(name: str) -> tuple[str, ...]:
    """Return the command that runs a module. Without `-P`, a queue.py in the working directory would replace Python's own."""
    return (sys.executable, "-P", "-m", name)


TAUTOLOG: Final = module("tautolog")
