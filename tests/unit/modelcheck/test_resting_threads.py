"""The scheduler of races asks Linux what each thread waits for."""

import socket
import sys
import threading

import pytest

from tautolog_modelcheck.drive.races import threads

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux names what a thread waits for")


@pytest.fixture
def sleepers():
    """A thread that waits for a socket, and one that waits for an event."""
    ours, theirs = socket.socketpair()
    ended = threading.Event()
    started = [threading.Thread(target=theirs.recv, args=(1,)), threading.Thread(target=ended.wait)]
    for thread in started:
        thread.start()
    yield started
    ended.set()
    ours.close()
    for thread in started:
        thread.join()
    theirs.close()


def report(monkeypatch, function_of):
    """Let Linux say that all threads sleep, and in which function."""
    answers = {"status": lambda _: b"State:\tS (sleeping)", "wchan": function_of}
    monkeypatch.setattr(threads, "_read", lambda id_, name: answers[name](id_))


def test_thread_that_is_still_in_the_run_queue_is_not_taken_for_one_that_waits_for_a_lock(monkeypatch, sleepers):
    reader, waiter = sleepers
    of_reader = iter([b"0", b"0", b"unix_stream_data_wait"])
    report(monkeypatch, lambda id_: next(of_reader) if id_ == reader.native_id else b"futex_do_wait")
    monkeypatch.setattr(threads, "STILL_SECONDS", 60)
    rest = threads.rest()
    assert rest.waits_outside(reader)
    assert not rest.waits_outside(waiter)


@pytest.mark.parametrize("of_others", [b"0", b"futex_do_wait"])
def test_threads_also_rest_if_the_kernel_never_names_a_function(monkeypatch, sleepers, of_others):
    report(monkeypatch, lambda id_: b"0" if id_ == sleepers[0].native_id else of_others)
    assert not any(map(threads.rest().waits_outside, sleepers))
