"""Tells the bugs of the simulator and its checks from those of a broker.

The checks run in the middle of a broker's steps, and the simulated disks and sockets run inside its calls. So each of
their exceptions stops that broker. Only the traceback shows whose code has raised it, and only the broker's own code
can break a guarantee.
"""

from __future__ import annotations

import sys
from traceback import walk_tb
from typing import Final

from tautolog.core.errors import FailedInvariant
from tautolog.core.runtime.ports import StorageError
from tautolog.sim.guarantees import CheckFailed

_WORLD: Final = ("tautolog.sim.", "tautolog.testing.simulation.runtime.")
"""The simulated disks and sockets: those of the brokers, and those of users' programs."""
_SIMULATOR: Final = (
    *_WORLD,
    "tautolog.invariants.",
    "tautolog.campaign.",
    "tautolog.drawing.",
    "tautolog.history.",
    "tautolog.testing.",
    "tautolog_checkers.",
    "tautolog_modelcheck.",
    "tautolog_spec.",
)
_LIBRARIES: Final = ("tautolog.protocol.", "tautolog.common.", "attr.")
"""Brokers and checks both call these, as they call the standard library. So the caller is responsible."""


class SimulatorError(Exception):
    """The simulator, one of its clients or a check has a bug, so the run has no verdict."""

    @classmethod
    def of(cls, error: BaseException) -> SimulatorError:
        """Wrap the exception of such a bug."""
        bug = cls(f"the simulator or a check has failed, and not a broker: {type(error).__name__}: {error}")
        bug.__cause__ = error
        return bug


def is_of_simulator(module: str) -> bool:
    """Whether a module belongs to the simulator or to its checks."""
    return f"{module}.".startswith(_SIMULATOR)


def simulator_bug(error: BaseException) -> SimulatorError | None:
    """The bug of the simulator or of a check behind an exception in a broker. None if the broker is to blame."""
    if isinstance(error, SimulatorError):
        return error
    if isinstance(error, CheckFailed):
        return None
    if isinstance(error, FailedInvariant):  # it is raised on purpose, but the broker also wraps other exceptions in it
        return None if error.__cause__ is None else simulator_bug(error.__cause__)
    # The simulated disks and sockets raise these errors on purpose, and their caller must handle them.
    skipped = (*_LIBRARIES, *_WORLD) if isinstance(error, OSError | StorageError) else _LIBRARIES
    for frame, _ in reversed(list(walk_tb(error.__traceback__))):
        module = str(frame.f_globals.get("__name__"))
        if module.partition(".")[0] not in sys.stdlib_module_names and not f"{module}.".startswith(skipped):
            return SimulatorError.of(error) if is_of_simulator(module) else None
    return None
