"""Valid and invalid topic names."""

import pytest

from tautolog.core.metadata.names import collision_key, problem


@pytest.mark.parametrize("name", ["a", "A-z_0.9", "...", "-", "_", "a" * 249, "__consumer_offsets"])
def test_valid_topic_names(name):
    assert problem(name) is None


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("", "the empty string is not allowed"),
        (".", "'.' is not allowed"),
        ("..", "'..' is not allowed"),
        ("a" * 250, "longer than the max allowed length 249"),
        ("a b", "contains one or more characters other than"),
        ("a/b", "contains one or more characters other than"),
        ("ä", "contains one or more characters other than"),
        ("a\n", "contains one or more characters other than"),
        ("x\0", "contains one or more characters other than"),
    ],
)
def test_invalid_topic_names(name, words):
    assert words in problem(name)


def test_names_that_collide_in_metrics():
    assert collision_key("a.b_c") == collision_key("a_b.c") != collision_key("a-b_c")
