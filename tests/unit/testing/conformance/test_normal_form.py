"""The normal form removes the grouping of partitions, and the duplicates that a request has asked for."""

import pytest

from tautolog.testing.conformance.compare.sides.normal import regrouped


def topics(*lists, error="NONE", **fields):
    entries = [[{"partition_index": index, "error_code": error} for index in indexes] for indexes in lists]
    return {"topics": [{"name": "~a", "partitions": partitions} | fields for partitions in entries]}


@pytest.mark.parametrize(
    ("asked", "response", "normal"),
    [
        (topics([0, 1]), topics([1], [0]), topics([0, 1])),
        (topics([0], [0, 1]), topics([0], [0, 1]), topics([0, 1])),
        (topics([0, 0]), topics([0, 0]), topics([0])),
        (topics([0]), topics([0, 0]), topics([0, 0])),
        (topics([0]), topics([0], [0]), topics([0], [0])),
        (topics([0, 1]), topics([0], [1], error_code="NONE"), topics([0], [1], error_code="NONE")),
    ],
)
def test_only_headings_and_requested_duplicates_are_joined(asked, response, normal):
    assert regrouped(response, asked) == normal


def test_two_results_for_one_partition_stay():
    response = {"topics": topics([0])["topics"] + topics([0], error="INVALID_REQUEST")["topics"]}
    [topic] = regrouped(response, topics([0], [0]))["topics"]
    assert [partition["error_code"] for partition in topic["partitions"]] == ["NONE", "INVALID_REQUEST"]
