"""A step of a broker that never ends is a violation with a seed and a place, and not a campaign that hangs."""

import io
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tautolog.campaign import endless_steps, executor
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import RunFailed, run_seed
from tautolog.core.partition.partition import Partition
from tautolog.sim.clients.admin import Admin
from tautolog.sim.scheduler import Scheduler
from tautolog_checkers import Outcome
from tautolog_checkers.guarantees import broken_guarantee


def helper():
    return sum(range(1000))


def looping(*_, **__):
    assert signal.getitimer(signal.ITIMER_VIRTUAL)[1], "nothing would end this loop"
    signal.setitimer(signal.ITIMER_VIRTUAL, 0.005, 0.005)  # so the test needs no five seconds
    while helper():
        pass


def test_endless_step_of_a_broker_names_the_function_with_the_loop(monkeypatch):
    monkeypatch.setattr(Partition, "append", looping)
    result = run_seed(0, PROFILES["calm"])
    assert result.outcome is Outcome.VIOLATED
    assert broken_guarantee(result.verdict) == "work that is due must be done"
    assert f"a step does not end: it stays in looping of {__name__}" in result.verdict.reason
    assert (signal.getsignal(signal.SIGVTALRM), signal.getitimer(signal.ITIMER_VIRTUAL)) == (signal.SIG_DFL, (0, 0))


@pytest.mark.slow
def test_endless_step_of_a_simulated_client_is_a_bug_of_the_simulator(monkeypatch):
    monkeypatch.setattr(Admin, "take", looping)
    with pytest.raises(RunFailed, match=r"seed 3, .*a step does not end: it stays in looping"):
        run_seed(3, PROFILES["calm"])


def test_run_works_in_a_thread_which_gets_no_signals():
    def watched():
        with endless_steps.watched():
            return signal.getsignal(signal.SIGVTALRM)

    with ThreadPoolExecutor() as pool:
        assert pool.submit(watched).result() is signal.SIG_DFL


def quick_ticks():
    if signal.getitimer(signal.ITIMER_REAL)[1]:
        signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)


def waiting(*_, **__):
    quick_ticks()
    assert threading.Event().wait(20)


def test_step_that_waits_names_the_caller_of_the_standard_library(monkeypatch):
    monkeypatch.setattr(Partition, "append", waiting)
    assert f"a step does not end: it waits in waiting of {__name__}" in run_seed(0, PROFILES["calm"]).verdict.reason
    assert (signal.getsignal(signal.SIGALRM), signal.getitimer(signal.ITIMER_REAL)) == (signal.SIG_DFL, (0, 0))


def starved(_):
    for _ in range(50):
        signal.raise_signal(signal.SIGALRM)


def stopped(_):
    for _ in range(50):
        time.sleep(0.001)
        signal.raise_signal(signal.SIGCONT)
        signal.raise_signal(signal.SIGALRM)


def debugged(_):
    import pdb  # noqa: T100  # the subject of the test

    quick_ticks()
    person = SimpleNamespace(readline=lambda: time.sleep(0.2) or "continue")
    debugger = pdb.Pdb(stdin=person, stdout=io.StringIO(), nosigint=True, readrc=False)
    tracer = sys.gettrace()
    debugger.runcall(helper)
    sys.settrace(tracer)


@pytest.mark.parametrize("step", [starved, stopped, debugged])
def test_step_that_is_held_from_outside_is_no_find(step):
    scheduler = Scheduler()
    scheduler.after(0, step)
    with endless_steps.watched():
        assert scheduler.step()


def test_shrinking_ends_a_run_of_short_steps_when_its_time_is_over(monkeypatch):
    scheduler, failure = Scheduler(), SimpleNamespace(plan=None)

    def step(_):
        time.sleep(0.001)
        scheduler.after(1, step)

    def run_plan(_):
        quick_ticks()
        step(None)
        scheduler.run_until(2000)

    monkeypatch.setattr(executor, "run_plan", run_plan)
    monkeypatch.setattr(executor, "shrink", lambda plan, first_failing: first_failing([plan]))
    assert executor.smaller(failure, seconds=0.05) is failure
    assert scheduler.now_ns < 2000
