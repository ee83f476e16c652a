"""What bad messages cost their batch: calls, and retries of the good messages."""

from __future__ import annotations

import logging
import math
from collections import Counter
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from support.sizes import size
from tautolog.worker import Reject, Retry, TestClient, Worker


class Call(NamedTuple):
    attempt: int
    offsets: list[int]
    has_failed: bool


@pytest.fixture(autouse=True, scope="module")
def _quiet():
    logging.disable(logging.ERROR)  # the tracebacks would take most of the time
    yield
    logging.disable(logging.NOTSET)


def run(keys, error_of, guarantee="at-least-once", **options):
    """Give one batch with these keys to a handler that raises `error_of(offsets, attempt)`, if that is not None.

    Return its calls, and the attempts of the dead letters by offset.
    """
    worker, calls = Worker("crm", guarantee=guarantee), []

    @worker.on("start")
    async def start(_message):
        for offset, key in enumerate(keys):
            await worker.send("events", offset, key=key)

    @worker.on("events", batch=len(keys), **options)
    async def upload(events):
        (attempt,) = {event.attempt for event in events}
        offsets = [event.offset for event in events]
        error = error_of(offsets, attempt)
        calls.append(Call(attempt, offsets, error is not None))
        if error is not None:
            raise error

    with TestClient(worker) as client:
        client.send("start", 0)
        client.advance(1)
    return calls, {letter.data: letter.attempt for letter in client.dead_letters}


def failing(bad, error=OSError):
    return lambda offsets, _attempt: None if set(bad).isdisjoint(offsets) else error()


def handled(calls):
    return [offset for call in calls if not call.has_failed for offset in call.offsets]


def keys_of(count, kinds):
    return [None if kinds is None else str(offset % kinds) for offset in range(count)]


@pytest.mark.quick("Reject-5-1-300-None", "Reject-5-1-300-20")
@pytest.mark.parametrize("kinds", [None, 1, 20])
@pytest.mark.parametrize("bad", [0, 300, 499])
@pytest.mark.parametrize(("error", "retries", "whole_calls"), [(Reject, 5, 1), (Reject, 2, 1), (OSError, 0, 1)])
def test_final_failure_is_halved_in_order_and_in_one_attempt(error, retries, whole_calls, bad, kinds):
    calls, letters = run(keys_of(500, kinds), failing([bad], error), retries=retries)
    assert letters == {bad: 2}
    assert handled(calls) == [offset for offset in range(500) if offset != bad]
    assert {call.attempt for call in calls[whole_calls:]} == {2}
    assert len(calls[whole_calls:]) <= 18


@pytest.mark.parametrize(("error", "retries"), [(Reject, 5), (Reject, 1), (OSError, 0)])
def test_handler_that_looks_for_its_earlier_effects_only_in_a_retry_doubles_none(error, retries):
    effects = []

    def error_of(offsets, attempt):
        for offset in offsets:
            if offset == 11:
                return error()
            if attempt == 1 or offset not in effects:
                effects.append(offset)
        return None

    run(keys_of(16, None), error_of, retries=retries)
    assert effects == [offset for offset in range(16) if offset != 11]


@pytest.mark.parametrize("bad", [[11], [3, 11]])
@pytest.mark.parametrize(("error", "retries"), [(OSError, 1), (Reject, 1), (OSError, 2), (OSError, 5)])
def test_handler_that_gives_up_in_its_last_attempt_drops_no_good_message(error, retries, bad):
    def error_of(offsets, attempt):
        return error() if attempt <= retries and set(bad).intersection(offsets) else None

    calls, _ = run(keys_of(16, 3), error_of, retries=retries)
    assert sorted(handled(calls)) == list(range(16))
    assert {len(call.offsets) for call in calls if call.attempt > retries} == {1}


def test_batch_without_retries_that_fails_only_in_its_first_attempt_has_no_dead_letter():
    calls, letters = run(keys_of(16, None), lambda _, attempt: OSError() if attempt == 1 else None, retries=0)
    assert handled(calls) == list(range(16))
    assert not letters


@pytest.mark.quick("2-300-None", "2-300-20")
@pytest.mark.parametrize("kinds", [None, 1, 20])
@pytest.mark.parametrize("bad", [0, 300, 499])
@pytest.mark.parametrize("retries", [2, 5])
def test_good_messages_keep_their_last_attempt_also_if_they_wait_for_their_key(retries, bad, kinds):
    keys = keys_of(500, kinds)
    calls, letters = run(keys, failing([bad]), retries=retries)
    assert calls[:retries] == [Call(attempt, list(range(500)), True) for attempt in range(1, retries + 1)]
    assert letters == {bad: retries + 1}
    behind = [offset for offset in range(bad + 1, 500) if kinds and keys[offset] == keys[bad]]
    assert [call.offsets for call in calls if call.attempt > retries] == [[bad]]
    assert calls[-1].offsets == (behind or [bad])
    assert len(calls[retries:]) <= 21


@pytest.mark.parametrize("count", size([2, 3, 9, 64], [*range(2, 70), 500, 4000]))
def test_calls_for_one_bad_message_grow_with_the_logarithm_of_the_batch(count):
    for bad in (0, count // 2, count - 1):
        calls, letters = run(keys_of(count, None), failing([bad], Reject))
        assert list(letters) == [bad]
        assert len(calls) <= 2 + 2 * math.ceil(math.log2(count))  # a batch of four runs out of spare calls


def test_outage_in_the_attempt_before_the_last_costs_two_more_calls_and_no_message():
    calls, letters = run(keys_of(500, None), lambda _, attempt: OSError() if attempt <= 3 else None, retries=3)
    assert [(call.attempt, len(call.offsets)) for call in calls[3:]] == [(3, 250), (3, 250), *[(4, 1)] * 500]
    assert not letters


def test_only_the_part_whose_halves_both_fail_waits_for_the_last_attempt():
    calls, letters = run(keys_of(64, None), failing([17, 30]), retries=2)
    assert sorted(handled([call for call in calls if call.attempt == 2])) == [*range(16), *range(32, 64)]
    assert letters == {17: 3, 30: 3}


@pytest.mark.parametrize("kinds", [None, 1, 3])
@pytest.mark.parametrize("count", size([2, 3, 4, 7, 64], [*range(2, 40), 500, 512]))
def test_batch_of_bad_messages_costs_at_most_half_more_than_a_call_for_each(count, kinds):
    for error, retries, whole_calls in [(Reject, 5, 1), (OSError, 0, 1), (OSError, 1, 1), (OSError, 2, 2)]:
        calls, letters = run(keys_of(count, kinds), failing(range(count), error), retries=retries)
        assert sorted(letters) == list(range(count))
        assert len(calls) <= 1.5 * (whole_calls + count)


def test_batch_is_not_halved_before_the_time_that_its_handler_asks_for():
    calls, _ = run(keys_of(8, None), lambda _, attempt: Retry(after=30) if attempt <= 2 else None, retries=2)
    assert [len(call.offsets) for call in calls] == [8, 8, *[1] * 8]


@pytest.mark.parametrize("retries", [0, 2])
def test_error_of_wait_on_halves_neither_a_batch_nor_a_part(retries):
    calls, _ = run(keys_of(8, None), failing([0], ConnectionError), retries=retries, wait_on=ConnectionError)
    assert [call[:2] for call in calls] == [(1, list(range(8)))] * 2

    def error_of(offsets, _attempt):
        return KeyError() if len(offsets) == 8 else ConnectionError() if 0 in offsets else None

    calls, letters = run(keys_of(8, None), error_of, retries=retries, wait_on=ConnectionError)
    assert [call[:2] for call in calls if 0 in call.offsets][-2:] == [(2, [0, 1, 2, 3])] * 2
    assert handled(calls) == [4, 5, 6, 7]
    assert not letters


def test_message_that_fails_beside_a_rejected_one_has_its_own_retries():
    def error_of(offsets, _attempt):
        return Reject() if 3 in offsets else OSError() if 40 in offsets else None

    calls, letters = run(keys_of(64, None), error_of, retries=3)
    assert letters == {3: 2, 40: 4}
    assert [call.offsets for call in calls if call.attempt > 2] == [[40]] * 2


ERRORS = {"reject": Reject, "error": OSError, "asks": lambda: Retry(after=1)}
MESSAGES = st.tuples(st.sampled_from([None, "a", "b", "c"]), st.sampled_from([None] * 6 + list(ERRORS)))


@pytest.mark.slow
@given(
    messages=st.lists(MESSAGES, min_size=2, max_size=40),
    retries=st.integers(0, 3),
    guarantee=st.sampled_from(["at-least-once", "transactional"]),
)
def test_each_message_ends_as_it_would_alone_and_in_the_order_of_its_key(messages, retries, guarantee):
    keys = [key for key, _ in messages]
    bad = {offset: kind for offset, (_, kind) in enumerate(messages) if kind}

    def error_of(offsets, _attempt):
        return next((ERRORS[bad[offset]]() for offset in offsets if offset in bad), None)

    calls, letters = run(keys, error_of, guarantee, retries=retries)
    assert sorted(handled(calls)) == [offset for offset in range(len(keys)) if offset not in bad]
    assert letters.keys() == bad.keys()
    assert all(letters[offset] == max(retries, 1) + 1 for offset in bad if bad[offset] != "reject")
    alone = Counter((call.offsets[0], call.attempt) for call in calls if len(call.offsets) == 1)
    assert set(alone.values()) <= {1}, "halving has granted a retry"
    last_call = {offset: number for number, call in enumerate(calls) for offset in call.offsets}
    attempts = dict.fromkeys(range(len(keys)), 1)
    for number, call in enumerate(calls):
        assert call.offsets == sorted(call.offsets)
        for offset in call.offsets:
            assert attempts[offset] <= call.attempt <= min(attempts[offset], max(retries, 1)) + 1
            attempts[offset] = call.attempt
        for other in (other for other in last_call if last_call[other] > number and other not in call.offsets):
            later = [offset for offset in call.offsets if offset > other]
            assert keys[other] is None or all(keys[offset] != keys[other] for offset in later)
            if guarantee == "transactional":
                assert not call.offsets[0] < other < call.offsets[-1], "a commit could tear this part"
