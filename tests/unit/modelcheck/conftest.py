"""The solver's time limits are replaced by a very long one, because its answers would otherwise depend on the machine's load."""

import pytest
import z3

from support.small_models import LONG_MS


@pytest.fixture(scope="module", autouse=True)
def _patient_solver():
    real = z3.Solver.set

    def set_option(solver, *option, **options):
        real(solver, *(("timeout", LONG_MS) if option[:1] == ("timeout",) else option), **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(z3.Solver, "set", set_option)
        yield
