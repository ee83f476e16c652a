"""A forked broker gets what a fresh one would inherit, and its owner sees its end."""

import os
import resource
import signal
import sys

import psutil
import pytest

from support.forking import Served
from tautolog.local.process import StartError

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a template")


def is_fork(broker):
    return psutil.Process(broker.pid).ppid() != os.getpid()


def test_fork_gets_the_folder_the_variables_and_the_limits_of_its_start(tmp_path, monkeypatch):
    Served(tmp_path / "first").start().stop()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "many")
    with pytest.raises(StartError, match="KAFKA_NUM_PARTITIONS"):
        Served(tmp_path, arguments=["--from-env"]).start()
    before = resource.getrlimit(resource.RLIMIT_MSGQUEUE)
    resource.setrlimit(resource.RLIMIT_MSGQUEUE, (7, before[1]))
    try:
        with Served(tmp_path) as broker:
            assert is_fork(broker)
            assert psutil.Process(broker.pid).cwd() == str(tmp_path)
            assert resource.prlimit(broker.pid, resource.RLIMIT_MSGQUEUE)[0] == 7
            assert os.getsid(broker.pid) == broker.pid
    finally:
        resource.setrlimit(resource.RLIMIT_MSGQUEUE, before)


def test_each_fork_has_its_own_exit_code(tmp_path):
    with Served(tmp_path / "stopped") as stopped, Served(tmp_path / "killed") as killed:
        assert killed.process.end(signal.SIGKILL) == -signal.SIGKILL
        assert stopped.stop() == 0


def test_variable_that_python_reads_at_its_start_needs_a_fresh_process(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with Served(tmp_path) as broker:
        assert not is_fork(broker)
