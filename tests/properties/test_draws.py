"""A failure of a test with `draws` is shrunk, and reads as steps."""

import re

import pytest

from support.draws import drawn


@pytest.mark.slow
def test_failure_lists_only_the_steps_that_it_needs():
    @drawn(100)
    def lamp(draws):
        state = {"on": False}

        def switch_on():
            state["on"] = True

        def wait():
            draws.choose("seconds", range(60))

        def change_bulb():
            assert not (state["on"] and draws.choose("hands", ["dry", "wet"]) == "wet")

        for step in draws.steps(40, {wait: 5, switch_on: 1, change_bulb: 1}):
            step()

    with pytest.raises(AssertionError) as failure:
        lamp()
    lines = [line.strip() for line in failure.value.__notes__ if re.match(r" +(\d+\.|\w+:) ", line)]
    assert lines == ["1. switch on", "2. change bulb", "hands: wet"]


def test_rare_events_and_large_numbers_are_drawn():
    events, numbers = [], []

    @drawn(5)
    def draw(draws):
        events.extend(draws.happens(100_000) for _ in range(200))
        numbers.extend(draws.below(1 << 20) for _ in range(200))

    draw()
    assert 40 < sum(events) < 160
    assert 200 < sum(number >= 1 << 19 for number in numbers) < 600
