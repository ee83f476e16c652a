"""The comparison of `test-broker --compare`, with a second simulated cluster as its target."""

import itertools
import re
from functools import cache

import pytest

from support.changed_reference import FOUNDER, Changed, failing, plain_steps
from support.sizes import size, sweep
from support.wire import defects
from tautolog.core import api as handlers
from tautolog.protocol import schema
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.fetch import AbortedTransaction
from tautolog.testing.conformance.compare import report
from tautolog.testing.conformance.compare.allowed import Status
from tautolog.testing.conformance.compare.comparison import REPEATS, BrokerComparison
from tautolog.testing.conformance.compare.drawing import themes
from tautolog.testing.conformance.compare.drawing.choices import Chooser, by_site
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.drawing.knowledge import JANITOR
from tautolog.testing.conformance.compare.drawing.meanings import APIS_LEFT_OUT, FIELDS_LEFT_OUT, MEANINGS, key_of
from tautolog.testing.conformance.compare.drawing.themes import APIS
from tautolog.testing.conformance.compare.epochs import Epochs
from tautolog.testing.conformance.compare.findings import RepeatedDifference, causes
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.shrinking import Shrinker
from tautolog.testing.conformance.compare.sides import reference, wire
from tautolog.testing.conformance.compare.sides.reference import Reference
from tautolog.testing.conformance.compare.sides.wire import name_of
from tautolog.testing.stateful.clients.entries import entries

pytestmark = pytest.mark.slow


@cache
def drawing():
    return BrokerComparison(Reference()), Chooser(0), []


def scripts():
    """The examples of one seed, which the tests share."""
    comparison, chooser, drawn = drawing()
    for number in itertools.count():
        if number == len(drawn):
            drawn.append(comparison.draw(chooser))
        yield drawn[number]


def shrunk(comparison, played, name):
    shrinker = Shrinker(comparison, played, name, {name})
    shrinker.run()
    return RepeatedDifference(name, shrinker.best, is_shrunk=True)


# the table


def keys_of_fields(api, versions, fields, parent=""):
    for field in fields:
        if present := [version for version in versions if version in field.versions]:
            yield (key := key_of(api, parent, name_of(field)))
            if key in MEANINGS and field.array:
                yield from keys_of_fields(api, present, field.fields, name_of(field))


def test_each_field_of_each_api_of_clients_has_a_meaning_or_a_reason():
    assert sorted([*APIS, *APIS_LEFT_OUT]) == sorted([*handlers.CLIENTS, *handlers.CONTROLLER])
    versions = drawing()[0].offer.versions
    assert list(versions) == APIS
    used = {key for api in APIS for key in keys_of_fields(api, versions[api], schema.load(api).request.fields)}
    assert used == {*MEANINGS, *FIELDS_LEFT_OUT}


# Tautolog against itself


def test_write_that_closes_its_connection_on_both_sides_still_ends_a_waiting_fetch():
    comparison = BrokerComparison(Reference())
    partition = {"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1000}
    wait = {"max_wait_ms": 60_000, "min_bytes": 1, "topics": [{"topic": "~a", "partitions": [partition]}]}
    batch = {
        "entries": [{"timestamp": "t+0", "key": None, "value": "v", "headers": []}],
        "copies": 1,
        "codec": "uncompressed",
        "damage": None,
    }
    writes = [{"index": index, "records": batch} for index in (0, 99)]
    write = {"acks": 0, "topic_data": [{"name": "~a", "partition_data": writes}]}
    script = comparison.rehearse([FOUNDER, Request("fetch", 12, "waiter", wait), Request("produce", 9, "plain", write)])
    assert comparison.play(script, REPEATS[-1]).observations == []


@pytest.mark.parametrize(("brokers", "examples"), [(1, size(12, 300)), (3, size(4, 100))])
def test_tautolog_equals_the_reference_and_keeps_no_topic_or_group(brokers, examples):
    target = Reference(brokers, {"num.partitions": "3", "log.message.timestamp.after.max.ms": "9000000000"})
    comparison, chooser = BrokerComparison(target), Chooser(brokers)
    assert comparison.offer.settings["num.partitions"] == "3"
    compared = 0
    for _ in range(examples):
        played = comparison.play(comparison.draw(chooser))
        if any(not seen.allowed for seen in played.observations):  # as in the search, it may have been a race
            played = comparison.play(played.script, REPEATS[-1])
        compared += len(played.responses)
        for seen in played.observations:
            assert seen.allowed, report.text_of(RepeatedDifference(seen.difference.name, played), "")
            assert seen.allowed.status == Status.LEGAL
    assert compared > 40 * examples
    assert comparison.left == []
    target.pause(1)  # the other brokers hear of the last deletion a moment later
    listings = [Request("metadata", 4, "admin", {"topics": None}), Request("list_groups", 4, "admin", {})]
    names = [name for listing in listings for node_id in target.up for name in listed(target, node_id, listing)]
    assert [name for name in names if not name.startswith("__")] == []


def compare_without(monkeypatch, api, themes_of_examples):
    """Compare Tautolog with itself. Return the APIs that it has got, and those that were left out with this one."""

    def note(key, _):
        sent.add(keys.NAMES[key])

    sent = set()
    with monkeypatch.context() as patch:  # as on a real broker, an assignment is delayed
        patch.delitem(reference._FIXED, "group.consumer.assignment.interval.ms")
        patch.delitem(reference._FIXED, "group.share.assignment.interval.ms")
        target = Changed(on_request=note)
    comparison, chooser = BrokerComparison(target, {Request(api, 0, "", {}).title: None}), Chooser(0)
    monkeypatch.setattr(themes, "_themes", lambda _: themes_of_examples)
    for _ in range(2):
        played = comparison.play(comparison.draw(chooser), REPEATS[-1])
        assert [seen.difference.name for seen in played.observations if not seen.allowed] == []
    assert api not in sent
    return sent, set(comparison.layout.not_compared)


@pytest.mark.parametrize(
    ("api", "theme", "compared", "not_compared"),
    [
        ("offset_commit", "offsets", "delete_groups", None),
        ("find_coordinator", "idempotence", "init_producer_id", "join_group"),
        ("incremental_alter_configs", "consumer groups", "offset_fetch", "consumer_group_heartbeat"),
        ("describe_configs", "consumer groups", "consumer_group_heartbeat", None),
        ("describe_acls", "topics", "metadata", None),
    ],
)
def test_other_apis_do_without_one_that_prepares_them_or_are_named(monkeypatch, api, theme, compared, not_compared):
    sent, left_out = compare_without(monkeypatch, api, [theme])
    assert compared in sent
    assert not_compared in left_out - sent if not_compared else not left_out


@sweep()
@pytest.mark.parametrize("api", sorted(set(APIS) - {"api_versions", "metadata", "create_topics"}))
def test_tautolog_equals_the_reference_without_any_one_api(monkeypatch, api):
    own = [name for name, lines in themes.THEMES.items() if any(api in line.apis.split() for line in lines)]
    possible = [name for name in own if themes._NEEDS.get(name) != api]
    compare_without(monkeypatch, api, possible or ["records", "offsets"])


def listed(target, node_id, request):
    connection = target.connect((f"node-{node_id}", 0))
    connection.send(wire.encode(request.api, request.version, 1, "test", request.values))
    response = wire.decode(request.api, request.version, connection.receive(5))
    return [entry.get("name") or entry["group_id"] for entry in response.get("topics") or response.get("groups", ())]


def test_seed_decides_the_examples_and_their_requests_are_enough_to_write_them_again():
    comparison, chooser = BrokerComparison(Reference()), Chooser(0)
    for script in itertools.islice(scripts(), 3):
        assert comparison.draw(chooser) == script
        assert comparison.rehearse(script.steps, script.traits).exchanges == script.exchanges
        again = comparison.rehearse(report.read(report.file_of("", script))[1])
        assert [exchange.expected for exchange in again.exchanges] == [
            exchange.expected for exchange in script.exchanges
        ]


def test_part_of_a_script_can_end_before_a_waiting_request():
    steps = [
        FOUNDER,
        DrawnStep("fetch", "waiter", {}),
        DrawnStep("fetch", "reader", {}),
        DrawnStep("produce", "plain", {}),
    ]
    script = drawing()[0].rehearse(steps)
    waiter = next(index for index, exchange in enumerate(script.exchanges) if exchange.request.client == "waiter")
    assert script.until(waiter).steps == steps
    assert script.until(waiter + 1).until(waiter).steps == steps[:3]


def test_member_that_waits_with_a_late_copy_of_its_join_is_not_abandoned():
    joins = [DrawnStep("join_group", f"classic-{number}", {}) for number in (1, 1, 2, 2, 1)]
    steps = [
        *joins,
        DrawnStep("sync_group", "classic-1", {}),
        DrawnStep("leave_group", "classic-1", {"members.0.member_id#0": -3}),
        DrawnStep("again", "classic-1", {"distance#0": -2}),
        DrawnStep("leave_group", JANITOR, {}),
    ]
    *_, copy, removal = drawing()[0].rehearse([FOUNDER, *steps]).requests()
    assert (copy.api, removal.values["members"]) == ("join_group", [])


def test_examples_share_transactional_ids():
    def note(key, request):
        if key == keys.INIT_PRODUCER_ID:
            names.add(request.transactional_id)

    names = set()
    comparison = BrokerComparison(Changed(on_request=note))
    steps = [DrawnStep(api, "transactional-1", {}) for api in ("init_producer_id", "produce", "end_txn", "produce")]
    script = comparison.rehearse([FOUNDER, *steps, DrawnStep("fetch", "reader", {})])
    assert len(script.exchanges[-1].expected["responses"][0]["partitions"][0]["records"]) == 3
    assert [comparison.play(script).observations for _ in range(3)] == [[], [], []]
    assert len(names) == 2


def test_changes_name_only_the_runs_own_topics_groups_and_ids():
    def note(key, request):
        if re.match(r"Create|Delete|Alter|Incremental|Elect|Produce|Init|Join|\w*Commit", type(request).__name__):
            texts.append(repr(request))

    texts = []
    comparison = BrokerComparison(Changed(on_request=note))
    for script in itertools.islice(scripts(), 8):
        comparison.play(script)
    fields = r"Topic(?:State|ProduceData)?\(name|topic|topic_name|group_id|transactional_id|resource_name|entity_name"
    names = re.findall(rf"(?:{fields})='([^']+)'", "\n".join(texts))
    assert len(names) > 200
    assert [name for name in names if not re.match(r"r+\d+-", name)] == []
    assert not re.search(r"(topics|topic_partitions)=None", "\n".join(texts))


# defects


def deleted_offset_by_time():
    def change(key, request, response):
        asked = entries(request, "topics.partitions") if key == keys.LIST_OFFSETS else ()
        if len(asked) == 1 and asked[0].timestamp >= 0:
            for partition in entries(response, "topics.partitions"):
                if partition.offset > 0 and partition.offset == starts.get(response.topics[0].name):
                    partition.offset = 0
        for topic in response.topics if key == keys.DELETE_RECORDS else ():
            starts[topic.name] = max(partition.low_watermark for partition in topic.partitions)

    starts = {}
    return {"on_exchange": change}


def retried_commit_fails():
    def change(key, request, response):
        if key == keys.END_TXN and not response.error_code and request.committed and last[-1:] == [request]:
            response.error_code = ErrorCode.INVALID_TXN_STATE
        if key in {keys.END_TXN, keys.PRODUCE, keys.ADD_PARTITIONS_TO_TXN, keys.ADD_OFFSETS_TO_TXN}:
            last.append(request)

    last = []
    return {"on_exchange": change}


def aborted_list_for_read_uncommitted():
    def change(key, request, response):
        if key == keys.END_TXN and not request.committed and not response.error_code:
            aborted[:] = [AbortedTransaction(request.producer_id, 0)]
        if key == keys.FETCH and not request.isolation_level:
            for partition in entries(response, defects.FETCHED):
                if partition.records:
                    partition.aborted_transactions = aborted

    aborted = []
    return {"on_exchange": change}


def fenced(partition):
    is_stale = partition.error_code == ErrorCode.INVALID_PRODUCER_EPOCH
    return ErrorCode.PRODUCER_FENCED if is_stale else partition.error_code


def merging_alter_configs():
    def change(key, request):
        for resource in request.resources if key == keys.ALTER_CONFIGS and not request.validate_only else ():
            named = {config.name for config in resource.configs}
            resource.configs += [config for config in kept.get(resource.resource_name, ()) if config.name not in named]
            kept[resource.resource_name] = resource.configs

    kept = {}
    return {"on_request": change}


DEFECTS = {
    "ListOffsets topics.partitions.offset: is too low": (deleted_offset_by_time, "delete_records"),
    "EndTxn error_code: INVALID_TXN_STATE instead of NONE": (retried_commit_fails, "end_txn"),
    "Fetch responses.partitions.aborted_transactions: has more items": (aborted_list_for_read_uncommitted, "end_txn"),
    "Produce responses.partition_responses.error_code: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH": (
        lambda: defects.response(keys.PRODUCE, defects.PRODUCED, error_code=fenced),
        "init_producer_id",
    ),
    "DescribeConfigs results.configs.config_source: topic instead of inherited": (
        merging_alter_configs,
        "alter_configs",
    ),
    "CreateTopics topics.configs: lacks items": (
        lambda: defects.response(keys.CREATE_TOPICS, "topics", configs=lambda topic: (topic.configs or [])[:4]),
        "create_topics",
    ),
    "OffsetDelete topics: repeats items": (
        lambda: defects.response(keys.OFFSET_DELETE, topics=lambda response: response.topics * 2),
        "offset_delete",
    ),
}
"""Seven defects from public reports that the fixed tests miss: the difference that shows each, and an API of it."""


@sweep()
@pytest.mark.parametrize("name", DEFECTS, ids=lambda name: name.split()[0])
def test_defect_is_found_and_shrunk_to_a_few_requests(name):
    hooks, api = DEFECTS[name]
    comparison = BrokerComparison(Changed(**hooks()))
    useful = (script for script in itertools.islice(scripts(), 150) if any(step.api == api for step in script.steps))
    runs = (comparison.play(script, known={name}) for script in useful)
    played = next(played for played in runs if name in [difference.name for difference in failing(played)])
    finding = shrunk(comparison, played, name)
    assert len(report.steps_of(finding)) <= 7, report.text_of(finding, "")


def in_sessions(**fields):
    def change(key, request):
        if key == keys.FETCH and request.session_epoch > 0:
            defects.request(key, **fields)["on_request"](key, request)

    return {"on_request": change}


def oldest_version(api, version):
    def oldest(entry):
        return version if entry.api_key == api else entry.min_version

    return defects.response(keys.API_VERSIONS, "api_keys", min_version=oldest)


@pytest.mark.parametrize(
    ("hooks", "name", "values"),
    [
        ({}, None, ""),
        (in_sessions(max_wait_ms=0), "Fetch: responds while the reference waits in a fetch session", "the broker: ok"),
        (in_sessions(min_bytes=10**6), "Fetch: does not respond", "the reference: ok"),
        (oldest_version(keys.PRODUCE, 3), "ApiVersions min_version.Produce: is too high", "without compression"),
        (oldest_version(keys.JOIN_GROUP, 2), "ApiVersions min_version.JoinGroup: is too high", "Kerberos"),
        (oldest_version(keys.FETCH, 0), None, ""),
        (oldest_version(keys.LIST_GROUPS, 2), None, ""),
    ],
)
def test_beginning_of_an_example_shows_what_idle_and_older_clients_need(monkeypatch, hooks, name, values):
    monkeypatch.setattr(themes, "_themes", lambda _: ["sessions"])
    monkeypatch.setattr(themes, "_LENGTHS", [0])
    comparison = BrokerComparison(Changed(**hooks))
    script = comparison.draw(Chooser(0))
    waits = [exchange.request for index, exchange in enumerate(script.exchanges) if exchange.ends_after > index]
    assert [(request.values["session_epoch"], len(request.values["topics"])) for request in waits] == [(1, 0), (2, 1)]
    played = comparison.play(script)
    assert {difference.name for difference in failing(played)} == {name} - {None}
    assert name is None or values in report.values_of(shrunk(comparison, played, name))


def test_null_is_not_the_empty_metadata_of_an_offset():
    hooks = defects.response(keys.OFFSET_FETCH, "groups.topics.partitions", metadata=None)
    comparison = BrokerComparison(Changed(**hooks))
    played = comparison.play(comparison.rehearse(plain_steps("offset_commit admin, offset_fetch reader")))
    assert [difference.name for difference in failing(played)] == [
        "OffsetFetch groups.topics.partitions.metadata: null instead of empty"
    ]


def test_one_cause_with_two_signs_is_reported_once_and_another_cause_beside_it():
    def change(key, request):
        for partition in entries(request, "topics.partitions") if key == keys.OFFSET_COMMIT else ():
            if partition.committed_metadata:
                partition.committed_metadata, partition.committed_offset = "", 7

    def too_high(key, response):
        for partition in entries(response, defects.FETCHED) if key == keys.FETCH else ():
            partition.high_watermark += 1

    comparison = BrokerComparison(Changed(on_request=change, on_response=too_high))
    commit = DrawnStep("offset_commit", "admin", {"topics.0.partitions.0.committed_metadata#0": 3})
    reads = [DrawnStep(api, "reader", {}) for api in ("fetch", "offset_fetch")]
    played = comparison.play(comparison.rehearse([FOUNDER, commit, *reads]))
    findings = causes(shrunk(comparison, played, difference.name) for difference in failing(played))
    assert sorted((finding.name.split()[0], len(finding.others)) for finding in findings) == [
        ("Fetch", 0),
        ("OffsetFetch", 1),
    ]


def test_report_has_the_requests_that_prepare_an_example():
    def keep_timeout(key, request):
        if key == keys.INIT_PRODUCER_ID:
            request.transaction_timeout_ms = 60_000

    comparison = BrokerComparison(Changed(on_request=keep_timeout))
    init = {"transactional_id": "~tx-1", "transaction_timeout_ms": 60_000}
    requests = [
        Request("init_producer_id", 1, "transactional-1", init, "setup"),
        Request("init_producer_id", 1, "transactional-1", init | {"transaction_timeout_ms": 130_000}),
        Request("describe_transactions", 0, "auditor", {"transactional_ids": ["~tx-1"]}),
    ]
    played = comparison.play(comparison.rehearse(requests))
    text = report.text_of(RepeatedDifference(failing(played)[0].name, played), "")
    assert re.findall(r"InitProducerId v1 .*timeout_ms=(\d+)", text) == ["60000", "130000"]


def test_transient_errors_and_late_metadata_are_no_differences():
    def change(key, response):
        if key == keys.METADATA and response.topics and next(turns) % 3 < 2:
            response.topics[0].error_code, response.topics[0].partitions = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, []
        if key == keys.OFFSET_FETCH and next(turns) % 3 < 2:
            response.groups[0].error_code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

    turns = itertools.count()
    comparison = BrokerComparison(Changed(on_response=change))
    played = comparison.play(comparison.rehearse([FOUNDER, DrawnStep("offset_fetch", "reader", {})]))
    assert (played.observations, len(played.responses), next(turns)) == ([], 4, 6)


def renumbered(fields, real_of):
    """The hooks of a correct broker whose epochs in these fields have other numbers."""
    reals = {epoch: real_of(epoch) for epoch in range(50)}
    epochs = {real: epoch for epoch, real in reals.items()}

    def change(value, numbers):
        for item in value if type(value) is list else ():
            change(item, numbers)
        for name in value.__slots__ if isinstance(value, Message) else ():
            if name in fields.split():
                setattr(value, name, numbers.get(getattr(value, name), getattr(value, name)))
            change(getattr(value, name), numbers)

    return {"on_request": lambda _, body: change(body, epochs), "on_response": lambda _, body: change(body, reals)}


GROUP_EPOCHS = "member_epoch group_epoch assignment_epoch generation_id_or_member_epoch"
MEMBERS = plain_steps(
    "consumer_group_heartbeat consumer-1, consumer_group_heartbeat consumer-2, consumer_group_describe admin,"
    + "consumer_group_heartbeat consumer-1, consumer_group_heartbeat consumer-2," * 2
    + "offset_commit consumer-1, consumer_group_describe admin"
)
PRODUCERS = plain_steps(
    "init_producer_id transactional-1, init_producer_id transactional-3, describe_transactions admin,"
    "end_txn transactional-1, end_txn transactional-3"
)
LEADERS = [
    *plain_steps("metadata admin"),
    DrawnStep("fetch", "reader", {"topics.0.partitions.0.current_leader_epoch#0": 1}),
]


@pytest.mark.parametrize(
    ("steps", "fields", "real_of"),
    [
        (MEMBERS, GROUP_EPOCHS, lambda epoch: 5 * epoch**2),
        (PRODUCERS, "producer_epoch", lambda epoch: 7 + 3 * epoch),
        (LEADERS, "leader_epoch current_leader_epoch", lambda epoch: epoch + 1),
    ],
    ids=["group", "producer", "leader"],
)
def test_epochs_may_rise_by_any_amount(steps, fields, real_of):
    comparison = BrokerComparison(Changed(**renumbered(fields, real_of)))
    played = comparison.play(comparison.rehearse(steps))
    assert (failing(played), played.sent) == ([], len(played.script.exchanges))


@pytest.mark.parametrize(
    ("steps", "hooks", "name"),
    [
        (
            MEMBERS,
            defects.response(keys.CONSUMER_GROUP_HEARTBEAT, member_epoch=2),
            "ConsumerGroupHeartbeat member_epoch: is too low",
        ),
        (
            MEMBERS,
            defects.response(keys.CONSUMER_GROUP_DESCRIBE, "groups", group_epoch=lambda group: group.group_epoch + 1),
            "ConsumerGroupDescribe groups.group_epoch: is too high",
        ),
        (
            PRODUCERS,
            defects.response(keys.INIT_PRODUCER_ID, producer_epoch=lambda response: 9 - response.producer_epoch),
            "InitProducerId producer_epoch: is too low",
        ),
    ],
    ids=["stays", "disagrees", "falls"],
)
def test_epoch_in_the_wrong_order_fails(steps, hooks, name):
    comparison = BrokerComparison(Changed(**hooks))
    assert {difference.name for difference in failing(comparison.play(comparison.rehearse(steps)))} == {name}


def test_example_ends_at_an_epoch_that_only_the_reference_has_skipped():
    def init(epoch):
        return {"error_code": "NONE", "producer_id": "p#1", "producer_epoch": epoch}

    epochs = Epochs()
    for ours, theirs in [(2, 2), (4, 3)]:
        assert epochs.for_reference(Request("init_producer_id", 4, "p", {}), init(theirs), init(ours)) == init(ours)
    sent = [epochs.for_target(Request("end_txn", 3, "p", init(epoch))) for epoch in range(2, 6)]
    assert [request and request.values["producer_epoch"] for request in sent] == [2, None, 3, 4]


def test_avoided_choice_is_not_drawn_again():
    def versions(script):
        steps = [step for step in script.steps if step.api == "create_topics"]
        return {index for step in steps for site, index in by_site(step.choices) if site == "num_partitions#0"}

    comparison, chooser = BrokerComparison(Reference()), Chooser(0)
    chooser.avoid("create_topics", [("num_partitions#0", 1)])
    assert 1 in set().union(*map(versions, itertools.islice(scripts(), 5)))
    assert 1 not in set().union(*(versions(comparison.draw(chooser)) for _ in range(5)))
