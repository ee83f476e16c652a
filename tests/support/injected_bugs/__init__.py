"""Small bugs that tests inject into the code. Campaigns of the simulator must find them."""

from collections.abc import Callable, Collection
from typing import NamedTuple

import pytest


class Bug(NamedTuple):
    """One bug.

    `profile` and `seed` find it. The checkers report one of `anomalies`; an empty
    collection stands for any violation. `slow` says that the run needs more than 10 seconds.
    """

    inject: Callable[[pytest.MonkeyPatch], None]
    profile: str
    seed: int
    anomalies: Collection[str] = ()
    slow: bool = False

    @property
    def name(self) -> str:
        return self.inject.__name__
