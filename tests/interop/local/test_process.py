"""What every server process can rely on: a reason if it does not start, an end, and no life after its owner."""

import os
import signal
import subprocess
import sys
import threading

import pytest

from support.served import Program as Owner
from support.served import is_alive, wait_for
from tautolog.local.process import ChildProcess, Fork, StartError
from tautolog.local.served import Served


def script(tmp_path, text):
    return ChildProcess("the script", ["sh", "-c", text], tmp_path / "log", piped=True)


def test_a_broker_that_does_not_start_says_why_and_nothing_of_earlier_starts(tmp_path):
    (tmp_path / "broker.log").write_text("an earlier start\n")
    with pytest.raises(StartError, match=r"broker\.log did not start: .*no\.such\.config") as failure:
        Served(tmp_path, {"no.such.config": 1}).start()
    assert "earlier" not in str(failure.value)


def test_a_server_that_never_answers_is_ended(tmp_path):
    server = script(tmp_path, "exec sleep 60")
    with pytest.raises(StartError, match="the script did not start: its log is empty"):
        server.await_answer(lambda: False, seconds=0.01)
    assert server.code == -signal.SIGTERM


def test_a_paused_process_gets_its_signal(tmp_path):
    server = script(tmp_path, "trap 'exit 3' TERM; echo; while :; do sleep 0.01; done")
    server.output.readline()
    server.send(signal.SIGSTOP)
    assert server.end(seconds=20) == 3


def test_a_process_that_ignores_the_signal_is_killed(tmp_path):
    server = script(tmp_path, "trap '' TERM; echo; sleep 60")
    server.output.readline()
    assert server.end(seconds=0.01) == -signal.SIGKILL


def test_the_server_of_a_script_ends_with_it(tmp_path):
    server = script(tmp_path, """sh -c 'trap "" TERM; echo $$; exec sleep 200' & wait""")
    child = int(server.output.readline())
    assert is_alive(child)
    server.end()
    wait_for(lambda: not is_alive(child))


def test_a_process_outlasts_the_thread_that_started_it(tmp_path):
    started = []
    thread = threading.Thread(target=lambda: started.append(script(tmp_path, "sleep 0.2; exit 3")))
    thread.start()
    thread.join()
    assert started[0].wait() == 3


@pytest.mark.parametrize(("main", "code"), [(lambda: None, 0), (lambda: sys.exit(74), 74), (lambda: 1 / 0, 1)])
def test_a_fork_ends_as_a_program_does(main, code):
    fork = Fork(lambda: (sys.stdout.write("the last words"), main()), signal.SIGKILL)
    assert fork.output.read() == "the last words"
    assert fork.wait() == code


OWNER = """
import pathlib, sys
from tautolog.local.served import Served
with Served(pathlib.Path(sys.argv[1]), brokers=2) as brokers:
    print(brokers.pid, brokers.pid_of(1), brokers.pid_of(2), flush=True)
    input()
"""


def test_brokers_end_when_their_owner_is_killed(tmp_path):
    with Owner([sys.executable, "-c", OWNER, tmp_path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        pids = [int(pid) for pid in owner.stdout.readline().split()]
        owner.kill()
    assert len(pids) == 3
    try:
        wait_for(lambda: not any(map(is_alive, pids)))
    finally:
        for pid in filter(is_alive, pids):
            os.kill(pid, signal.SIGKILL)


KILLED_IN_THE_START = """
import os, pathlib, signal, sys, time
from tautolog.local import process
def die(self, pid, *_):
    pathlib.Path(sys.argv[1]).write_text(str(pid))
    os.kill(os.getpid(), signal.SIGKILL)
process.Process.__init__ = die
"""


@pytest.mark.parametrize(
    "start",
    ["ChildProcess('it', ['sleep', '200'], pathlib.Path(os.devnull))", "Fork(lambda: time.sleep(200), signal.SIGKILL)"],
)
def test_child_ends_if_its_owner_is_killed_in_the_middle_of_the_start(tmp_path, start):
    subprocess.run([sys.executable, "-c", f"{KILLED_IN_THE_START}process.{start}", tmp_path / "pid"], check=False)
    pid = int((tmp_path / "pid").read_text())
    try:
        wait_for(lambda: not is_alive(pid))
    finally:
        if is_alive(pid):
            os.kill(pid, signal.SIGKILL)


def test_start_runs_no_fork_handler_of_its_owner():
    program = """import os, pathlib
from tautolog.local.process import ChildProcess
os.register_at_fork(before=lambda: os._exit(3))
ChildProcess('it', ['true'], pathlib.Path(os.devnull)).wait()
"""
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
