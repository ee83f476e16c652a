"""The work of the controller grows at most linearly with the brokers and with the partitions. It is counted in calls."""

import pytest
from benchmarks.limits.brokers import run

from support.calls import CallCounter


@pytest.mark.slow
def test_the_work_of_the_controller_grows_linearly():
    run(3, 3, CallCounter())  # the first run compiles the codecs
    small = run(4, 20, CallCounter())
    for large in (run(16, 20, CallCounter()), run(4, 80, CallCounter())):
        growth = {phase: cost.total / small[phase].total for phase, cost in large.items()}
        assert max(growth.values()) <= 4, growth
