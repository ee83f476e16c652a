"""The list of allowed differences must not make the comparison blind."""

from collections import Counter
from copy import deepcopy
from itertools import islice
from random import Random

import attrs
import pytest

from support.sizes import FIRST_SEED, size
from tautolog.protocol.errors import ErrorCode
from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.differences import Kind, differences
from tautolog.testing.conformance.compare.drawing.choices import Chooser
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.requests import ERROR_FIELDS, FAILURE, errors_of
from tautolog.testing.conformance.compare.sides.client import SILENT
from tautolog.testing.conformance.compare.sides.normal import regrouped
from tautolog.testing.conformance.compare.sides.reference import Reference

pytestmark = pytest.mark.slow
ERRORS = ["UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION", "GROUP_ID_NOT_FOUND", "INVALID_PRODUCER_EPOCH", "INVALID_REQUEST"]
ERRORS += ["UNKNOWN_TOPIC_OR_PARTITION", "OUT_OF_ORDER_SEQUENCE_NUMBER", "REBALANCE_IN_PROGRESS", "INVALID_TXN_STATE"]


def entries_for(script, index, actual):
    """For each failing difference of this response: the entry that allows it, or None."""
    exchange = script.exchanges[index]
    history = script.exchanges[: exchange.ends_after + 1]
    actual = regrouped(actual, exchange.request.values)
    return {
        difference.name: entry_for(Case(difference, exchange.expected, actual, history, False, script.offer))
        for difference in differences(exchange.request, exchange.expected, actual)
        if difference.kind != Kind.MINOR
    }


def fields_in(value):
    for part in value if type(value) is list else ():
        yield from fields_in(part)
    for name, inner in value.items() if type(value) is dict else ():
        if name in ERROR_FIELDS or type(inner) is int or (type(inner) is list and inner):
            yield value, name
        yield from fields_in(inner)


def damaged(response, chance):
    """A copy in which one error, number or list is wrong."""
    response = deepcopy(response)
    fields = list(fields_in(response))
    if not fields or chance.random() < 0.05:
        return {FAILURE: SILENT}
    name = chance.choice(sorted({name for _, name in fields}))
    entry = chance.choice([entry for entry, other in fields if other == name])
    value = entry[name]
    if name in ERROR_FIELDS:
        entry[name] = chance.choice(
            ERRORS if value == "NONE" else ["NONE", "UNKNOWN_SERVER_ERROR", chance.choice(ERRORS)]
        )
    elif type(value) is int:
        entry[name] += chance.choice([-1, 1])
    else:
        entry[name] = chance.choice([value[1:], value[:-1], value + value[-1:]])
    return response


def injected_faults(seed, examples):
    """The differences of each damaged response. Late ones cost most, because entries repeat all earlier ones."""
    comparison, chooser, chance = BrokerComparison(Reference()), Chooser(seed), Random(seed)
    for _ in range(examples):
        script = comparison.draw(chooser)
        for index, exchange in enumerate(script.exchanges[: size(80, None)]):
            if exchange.expected and exchange.request.purpose != "setup":
                yield entries_for(script, index, damaged(exchange.expected, chance))


def test_entries_excuse_few_injected_faults():
    injected, excused, by_entry = Counter(), Counter(), Counter()
    for entries in islice(filter(None, injected_faults(FIRST_SEED, size(12, 60))), size(550, None)):
        name, entry = next(iter(entries.items()))
        injected[name] += 1
        if all(entries.values()):
            excused[name] += 1
            by_entry[entry.name] += 1
    assert injected.total() > 500
    assert excused.total() < 0.025 * injected.total(), by_entry.most_common(5)
    assert [name for name, count in injected.items() if count >= 10 and excused[name] == count] == []


@pytest.mark.parametrize(
    ("is_fenced", "error", "is_allowed"),
    [
        (True, ErrorCode.INVALID_PRODUCER_EPOCH, True),
        (True, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, False),
        (True, ErrorCode.NONE, False),
        (False, ErrorCode.INVALID_PRODUCER_EPOCH, False),
    ],
)
def test_write_with_a_wrong_id_may_get_the_error_of_a_fenced_producer_only_if_it_is_one(is_fenced, error, is_allowed):
    steps = [
        DrawnStep("create_topics", "founder", {}),
        DrawnStep("init_producer_id", "transactional-1", {}),
        DrawnStep("produce", "transactional-1", {}),
        DrawnStep("init_producer_id", "transactional-3", {})
        if is_fenced
        else DrawnStep("end_txn", "transactional-1", {}),
        DrawnStep("produce", "transactional-1", {"transactional_id#0": -1}),
    ]
    script = BrokerComparison(Reference()).rehearse(steps)
    exchange = script.exchanges[-1]
    assert errors_of(exchange.expected) == {"INVALID_PRODUCER_ID_MAPPING"}
    assert exchange.request.usual.values["transactional_id"] == "~tx-1"
    actual = deepcopy(exchange.expected)
    actual["responses"][0]["partition_responses"][0]["error_code"] = error.name
    [entry] = entries_for(script, len(script.exchanges) - 1, actual).values()
    assert (entry is not None) == is_allowed


def two_partitions(api, client, **values):
    """The plain request for the partitions 0 and 1."""
    steps = [DrawnStep("create_topics", "founder", {}), DrawnStep(api, client, {})]
    request = BrokerComparison(Reference()).rehearse(steps).requests()[-1]
    [topic] = request.values.get("topics") or request.values["topic_data"]
    partitions = topic.get("partitions") or topic["partition_data"]
    partitions.append(partitions[0] | {"partition" if api == "fetch" else "index": 1})
    return attrs.evolve(request, values=request.values | values)


def fetched(*steps):
    script = BrokerComparison(Reference()).rehearse([DrawnStep("create_topics", "founder", {}), *steps])
    index = max(index for index, exchange in enumerate(script.exchanges) if exchange.request.api == "fetch")
    return script, index, script.exchanges[index].expected


def with_partitions(response, *partitions):
    return response | {"responses": [response["responses"][0] | {"partitions": list(partitions)}]}


@pytest.mark.parametrize("is_deletion", [False, True])
def test_waiting_fetch_may_show_each_partition_before_or_after_the_change_that_ends_it(is_deletion):
    write = two_partitions("produce", "plain")
    earlier, change = ([write], DrawnStep("delete_topics", "admin", {})) if is_deletion else ([], write)
    read = two_partitions("fetch", "reader")
    script, index, response = fetched(
        *earlier, two_partitions("fetch", "waiter", min_bytes=1 + 999 * is_deletion), change
    )
    before = fetched(*earlier, read)[2]["responses"][0]["partitions"]
    after = fetched(*earlier, change, read)[2]["responses"][0]["partitions"]

    def is_excused(*partitions):
        return all(entries_for(script, index, with_partitions(response, *partitions)).values())

    assert is_excused(before[0], after[1])
    assert is_excused(after[0], before[1])
    if is_deletion:
        assert not is_excused(before[0] | {"error_code": "OFFSET_OUT_OF_RANGE"}, after[1])
    else:
        assert not is_excused(*before)
        assert not is_excused(after[0] | {"records": []}, after[1])
