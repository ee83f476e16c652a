"""The base of all drills: it draws their actions and the faults of their disk, and names the last actions in a failure."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import ClassVar, Final, NoReturn

from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.ports import StorageError
from tautolog.sim.choices import Stream
from tautolog.sim.disk import Operation, SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee, guarantee_of

_SHOWN: Final = 12


def fail(text: str, guarantee: Guarantee) -> NoReturn:
    """Report a difference from the model."""
    raise CheckFailed(0, text, guarantee)


class StorageDrill(ABC):
    """One sequence of actions. `refusals` counts the calls that the disk has refused, and `failed` says whether the last `attempt` raised."""

    subject: ClassVar[str]

    def __init__(self, stream: Stream) -> None:
        self.stream = stream
        self.disk = SimDisk(stream)
        self.disk.check_storage()
        self.disk.system.short_every = stream.pick([0, 0, 3])
        self.limits = SHIPPED
        self.refusals = 0
        self.failed = False
        self.done: list[str] = []
        self._faults_ppm = stream.pick([0, 150_000, 300_000, 500_000])

    @abstractmethod
    def begin(self) -> Mapping[Callable[[], None], int]:
        """Prepare the first action. Return all actions with their weights."""

    def run(self, actions: int) -> None:
        """Do so many actions. As with the features of a seed, each drill does some of them much more often than others."""
        try:
            weights = self.begin()
            choices = [one for one, weight in weights.items() for _ in range(weight * self.stream.pick([1, 1, 3]))]
            for _ in range(actions):
                self.do(self.stream.pick(choices))
        except Exception as error:
            guarantee = guarantee_of(error)
            what = str(error) if guarantee else f"{type(error).__name__}: {error}"
            text = f"in a drill of {self.subject}: {what} (after {', '.join(self.done[-_SHOWN:])})"
            raise CheckFailed(1, text, guarantee or Guarantee.RESTORED) from error

    def do(self, action: Callable[[], None]) -> None:
        """Do one action."""
        self.done.append(action.__name__.strip("_").replace("_", " "))
        action()

    @contextmanager
    def attempt(self, *operations: Operation, skips: Sequence[int] = (0,)) -> Iterator[None]:
        """Perhaps let the disk refuse one of these operations, after some of them. Only then may the body raise `StorageError`."""
        disk, stream, armed = self.disk, self.stream, None
        if operations and stream.happens(self._faults_ppm):
            operation = stream.pick(operations)
            disk.fail(operation, after=stream.pick(skips))
            armed = disk.system.faults[0]
            if operation == "append" and "truncate" in operations and stream.below(2):
                disk.fail("truncate")  # then the storage cannot remove the half of the append
        self.failed, faults = False, len(disk.system.faults)
        try:
            yield
        except StorageError:
            if len(disk.system.faults) == faults:
                raise
            self.failed = True
        finally:
            if armed is not None and len(disk.system.faults) < faults:
                self.refusals += 1
                self.done[-1] += f" with a failed {armed.operation}"
            disk.heal()
