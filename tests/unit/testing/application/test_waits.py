"""The runner waits only for what can come, and says what it waits for."""

from __future__ import annotations

import threading
from types import SimpleNamespace

from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.testing.application import stopwatch
from tautolog.testing.application.starts import Starts
from tautolog.testing.application.stopwatch import Stopwatch

STARTING = CommandState(is_starting=True)


def restarted():
    """Return the starts of a command that was up after 2 s in its first run, and now starts again."""
    starts = Starts()
    starts.note(ProgramState(commands={"main": STARTING}), 0)
    assert starts.may_begin(0)
    starts.begin()
    starts.note(ProgramState(commands={"main": CommandState()}), 2)
    starts.restart()
    starts.note(ProgramState(commands={"main": STARTING}), 0)
    return starts


def test_command_that_connects_only_for_its_first_input_is_awaited_once_and_briefly():
    starts = restarted()
    assert (starts.may_begin(3), starts.may_begin(6)) == (False, True)
    starts.begin()
    assert starts.may_begin(0)
    assert starts.starting, "its start must still not count against the timeout"


def test_command_that_was_once_up_without_input_gets_the_whole_start_timeout():
    starts = restarted()
    starts.note(ProgramState(commands={"main": CommandState()}), 2)
    starts.begin()
    starts.restart()
    starts.note(ProgramState(commands={"main": STARTING}), 0)
    assert not starts.may_begin(59)


def test_one_of_several_commands_that_has_no_socket_before_its_input_is_awaited_only_in_the_first_run():
    starts, state = Starts(), ProgramState(commands={"api": CommandState(), "relay": STARTING})
    starts.note(state, 59)
    assert not starts.may_begin(59)
    starts.begin()
    starts.note(ProgramState(commands={"api": CommandState(), "relay": CommandState()}), 62)
    starts.restart()
    starts.note(state, 0)
    assert starts.may_begin(0)


def test_long_wait_is_announced_once_and_the_times_add_up(monkeypatch):
    clock, said = SimpleNamespace(now=0), []
    monkeypatch.setattr(stopwatch, "time", SimpleNamespace(monotonic=lambda: clock.now))
    watch = Stopwatch(said.append)
    for goal, seconds in (("a start", 9), ("a commit", 30), ("a start", 9), ("a result", 0.5)):
        watch.wait_for(goal)
        clock.now += seconds
        watch.announce()
        watch.announce()
        if seconds == 30:
            watch.note_in_vain()
    watch.wait_for("the end")
    assert said == ["waiting for a commit"]
    assert watch.lines() == ["  30.0 s  a commit, in vain", "  18.0 s  a start", "   0.5 s  shorter waits"]


def test_command_that_blocks_the_runner_is_announced_too(monkeypatch):
    monkeypatch.setattr(stopwatch, "SILENT_S", 0)
    is_named = threading.Event()
    watch = Stopwatch(lambda text: "the load command" in text and is_named.set())
    with watch.announcing(), watch.blocked_by("the load command"):
        assert is_named.wait(60)
