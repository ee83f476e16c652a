"""The workers of a command end with their parent, also if it had no time to tell them."""

import subprocess
import sys

import pytest

CAMPAIGN = """
from tautolog.campaign.executor import run_seeds
results = run_seeds(range(100), abs, jobs=2)
next(results)
"""
EXPERIMENT = """
from types import SimpleNamespace
from tautolog.experiments.experiment import Experiment
os.cpu_count = lambda: 2
results = Experiment.run(SimpleNamespace(measure_all=None, measure=max), 0, range(100))
next(results)
"""
CHECK = """
from types import SimpleNamespace
from tautolog.cli.testing.check import _workers
pool = _workers(2, SimpleNamespace(limit_mb={limit}))
pool.submit(abs, 0).result()
pool.submit(time.sleep, 60)
"""
PARENTS = {
    "simulate": CAMPAIGN,
    "experiment": EXPERIMENT,
    "check": CHECK.format(limit=None),
    "check with a limit": CHECK.format(limit=100),
}


@pytest.mark.parametrize("command", PARENTS)
def test_workers_end_when_their_parent_is_killed(command):
    program = f"import os, signal, time\n{PARENTS[command]}\nos.kill(os.getpid(), signal.SIGKILL)"
    # The workers inherit the pipe, so it ends only when all of them have ended.
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=30, check=False)
    assert done.returncode == -9, done.stderr


@pytest.mark.parametrize(("parent", "worker"), [("SIG_IGN", "SIG_IGN"), ("default_int_handler", "SIG_DFL")])
def test_workers_ignore_ctrl_c_only_if_their_parent_does(parent, worker):
    program = f"""
import signal
from tautolog.common.processes import process_pool
signal.signal(signal.SIGINT, signal.{parent})
with process_pool(1) as pool:
    print(pool.submit(signal.getsignal, signal.SIGINT).result().name)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=30, check=False)
    assert done.stdout == f"{worker}\n", done.stderr


def test_pool_with_cancelled_tasks_ends_quietly_when_its_worker_dies():
    program = """
import os, signal, time
from tautolog.common.processes import process_pool
with process_pool(1) as pool:
    worker = pool.submit(os.getpid).result()
    futures = [pool.submit(time.sleep, 60) for _ in range(9)]
    assert futures[-1].cancel()
    os.kill(worker, signal.SIGKILL)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, done.stderr) == (0, "")
