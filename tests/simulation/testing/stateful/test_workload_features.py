"""Each feature of the workload works on a correct broker, and its check notices a broker whose responses are changed."""

import re

import pytest
from hypothesis import Phase, find, settings

from support.lies import sets
from tautolog.core.broker import Broker
from tautolog.core.runtime.limits import SHIPPED
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages.offset_fetch import OffsetFetchResponsePartitions
from tautolog.protocol.records.batch import COMPRESSION_MASK, batches
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka, Workload
from tautolog.testing.stateful.background.swarm import FEATURES
from tautolog.testing.stateful.background.swarm.members import is_among
from tautolog.testing.stateful.findings.replay import run_steps
from tautolog.testing.stateful.model.violations import NEEDED_FEATURES

pytestmark = pytest.mark.slow


@pytest.fixture
def busy():
    """`busy(feature)` starts a workload that has only a writer, and the applications that the feature `needs`."""
    clusters = []

    def start(feature, needs=()):
        clusters.append(cluster := Cluster(SimulatedKafka(1)))
        cluster.leave_out([name for name in ("transactions", "groups") if name not in needs])
        cluster.start_workload(features=[feature], every_ms=100)
        return cluster

    yield start
    for cluster in [cluster for cluster in clusters if not cluster._ended]:
        cluster._close()


def wait_until(cluster, condition):
    for _ in range(300):
        if condition():
            return
        cluster.wait(100)
    raise AssertionError("the condition does not hold after 30 simulated seconds")


def first_finding(cluster):
    violations = cluster._session.model.violations
    wait_until(cluster, lambda: violations)
    return f"{violations[0].name}: {violations[0].text}"


def test_all_features_hold_together_and_each_check_does_some_work():
    with Cluster(SimulatedKafka(small_limits=True)) as cluster:
        cluster.start_workload(features=list(FEATURES), every_ms=200)
        wait_until(cluster, lambda: all(cluster.features.values()))
    assert cluster.features.keys() == FEATURES.keys()
    tested = {guarantee for guarantee, _ in cluster._session.model.violations.work}
    assert tested >= {guarantee for guarantee, needs in NEEDED_FEATURES.items() if needs[-1] in FEATURES}


def produced(request):
    topics = request.body.topic_data if request.key == keys.PRODUCE else ()
    return [batch for topic in topics for part in topic.partition_data for batch in batches(part.records)]


SHOWN_BY = {
    "codecs": lambda request: any(batch.attributes & COMPRESSION_MASK for batch in produced(request)),
    "large batches": lambda request: any(batch.size > 65_536 for batch in produced(request)),
    "high sequence numbers": lambda request: any(batch.base_sequence > 2**30 for batch in produced(request)),
    "old versions": lambda request: request.key == keys.FETCH and request.version < 11,
    "small limits": lambda request: (
        request.key == keys.FETCH
        and any(part.partition_max_bytes <= 1500 for topic in request.body.topics for part in topic.partitions)
    ),
}


@pytest.mark.parametrize("feature", SHOWN_BY)
def test_feature_shows_in_the_requests_that_the_broker_receives(busy, monkeypatch, feature):
    shown, receive = set(), Broker.receive

    def receiving(broker, now, peer, request):
        shown.update(name for name, shows in SHOWN_BY.items() if shows(request))
        return receive(broker, now, peer, request)

    monkeypatch.setattr(Broker, "receive", receiving)
    wait_until(busy(feature, ("transactions", "groups")), lambda: feature in shown)
    assert shown == {feature}


def by_time(_, request):
    return request.body.topics[0].partitions[0].timestamp >= 0


def without_transactions(data):
    plain = [batch for batch in batches(data or b"") if not batch.is_transactional]
    return b"".join(data[batch.position : batch.position + batch.size] for batch in plain) or data


@pytest.mark.parametrize(
    ("feature", "needs", "key", "change", "finding"),
    [
        ("offsets by time", (), keys.LIST_OFFSETS, sets(by_time, timestamp=1), "wrong-lookup: .* with the timestamp 1 "),
        ("offsets by time", ("groups",), keys.LIST_OFFSETS, sets(by_time, offset=-1), "wrong-lookup: .* offset -1 .* but record"),
        ("leader epochs", ("groups",), keys.OFFSET_FOR_LEADER_EPOCH, sets(end_offset=0), "wrong-epoch: .* the end 0 "),
        ("leader epochs", (), keys.LIST_OFFSETS, sets(offset=lambda end: end - 1), "wrong-offset: .* after it had reached"),
        ("delete records", (), keys.DELETE_RECORDS, sets(low_watermark=0), "undeleted-record: .* low watermark 0"),
        (
            "read uncommitted",
            ("transactions",),
            keys.FETCH,
            sets(records=without_transactions),
            "skipped-record: .* read_uncommitted went from",
        ),
        (
            "static members",
            ("groups",),
            keys.HEARTBEAT,
            sets(error_code=ErrorCode.FENCED_INSTANCE_ID),
            "fenced-member: Heartbeat of background-reader",
        ),
    ],
)  # fmt: skip
def test_check_notices_a_wrong_response(busy, lie, feature, needs, key, change, finding):
    lie(key, change)
    cluster = busy(feature, needs)
    if feature == "offsets by time":
        cluster.wait(200)
        cluster.read("background-input")
    assert re.match(finding, first_finding(cluster))


def test_batch_after_the_highest_sequence_number_must_be_accepted(busy, monkeypatch):
    monkeypatch.setattr("tautolog.core.log.producers.states.MAX_SEQUENCE", 2**32 - 1)
    assert re.match(r"wrong-response: .* have only wrapped around", first_finding(busy("high sequence numbers")))


def test_search_by_time_may_find_nothing_after_a_deletion_of_unseen_records(busy, lie):
    """Apache Kafka searches only one segment, which it may choose for the timestamp of a deleted marker."""
    cluster = busy("offsets by time", ("groups",))
    model = cluster._session.model
    for name in ("background-input", "background-output"):
        for partition in model.records.topics[name].partitions.values():
            partition.deleted_below = 1
    lie(keys.LIST_OFFSETS, sets(by_time, offset=-1))
    wait_until(cluster, lambda: cluster.features["offsets by time"] > 20)
    assert not model.violations


@pytest.mark.parametrize("field", [{"metadata": ""}, {"committed_leader_epoch": -1}])
def test_committed_offset_must_keep_its_metadata_and_its_epoch(busy, lie, field):
    cluster = busy("commit metadata", ["groups"])
    wait_until(cluster, lambda: cluster.committed("background-readers", "background-input").value)
    assert not cluster._session.model.violations
    lie(keys.OFFSET_FETCH, sets(**field))
    cluster.committed("background-readers", "background-input")
    assert first_finding(cluster).startswith("changed-commit: OffsetFetch of admin got offset")


@pytest.mark.parametrize(
    ("offset", "metadata", "epoch", "has_loss", "holds"),
    [
        (1, "without an epoch", 0, False, True),
        (2, "with an epoch", 0, False, False),
        (1, "with an epoch", 0, True, True),
        (1, "with an epoch", 0, False, False),
        (2, "without an epoch", -1, True, False),
    ],
)
def test_broker_may_add_a_missing_epoch_and_cap_an_offset_after_a_loss(offset, metadata, epoch, has_loss, holds):
    commits = {1: {"without an epoch": -1}, 2: {"with an epoch": 3}}
    fetched = OffsetFetchResponsePartitions(0, offset, epoch, metadata)
    assert is_among(fetched, commits, may_be_capped=has_loss) == holds


def test_share_group_must_not_get_an_acknowledged_record_again(busy, monkeypatch):
    monkeypatch.setattr(
        "tautolog.sim.clients.share_consumer._batches", lambda answers: [(at, at, [2]) for at in sorted(answers)]
    )
    assert first_finding(busy("share groups")).startswith("redelivered-record: a ShareFetch of background-sharer")


def test_share_group_must_get_each_record(busy, monkeypatch):
    cluster = busy("share groups")
    wait_until(cluster, lambda: cluster.features["share groups"] > 10)
    monkeypatch.setattr("tautolog.sim.clients.share_consumer.ShareConsumer._acquired", lambda *_: [])
    cluster.wait(1000)
    assert [violation.name for violation in cluster._work.pending()] == ["undelivered-record"]

    # Compaction removes a record after the stray commit of a later one. That is a flaw of the protocol, not the broker.
    stray_commit = ((7, "commit"),)
    monkeypatch.setattr(type(cluster._session.model.records), "if_missing", lambda *_: stray_commit)
    assert [violation.suspicions for violation in cluster._work.pending()] == [stray_commit]


@pytest.mark.parametrize(
    ("feature", "key", "change", "finding"),
    [
        ("reassignments", keys.METADATA, sets(replica_nodes=[7]), "unfinished-move"),
        ("preferred elections", keys.METADATA, sets(replica_nodes=[7]), "wrong-leader"),
        ("delete records", keys.LIST_OFFSETS, sets(offset=0), "undeleted-record"),
    ],
)
def test_change_of_an_operator_must_last(busy, lie, feature, key, change, finding):
    cluster = busy(feature)
    wait_until(cluster, lambda: cluster.features[feature] or feature == "preferred elections")
    cluster.wait(10)
    lie(key, change)
    assert [violation.name for violation in cluster._work.pending()] == [finding]


def test_deletion_that_has_failed_must_succeed_in_the_healed_cluster(busy, lie):
    errors = [ErrorCode.REQUEST_TIMED_OUT]
    lie(keys.DELETE_RECORDS, sets(error_code=lambda error: errors[0] if errors else error))
    cluster = busy("delete records")
    wait_until(cluster, cluster._work.pending)
    assert "still ends with REQUEST_TIMED_OUT" in cluster._work.pending()[0].text
    errors.clear()
    assert cluster.inspect().ok
    assert cluster.features["delete records"]
    assert not cluster._session.model.violations


def test_run_fails_if_a_feature_is_still_owed_something_at_the_end(busy, lie, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    cluster = busy("reassignments")
    wait_until(cluster, lambda: cluster.features["reassignments"])
    lie(keys.METADATA, sets(replica_nodes=[7]))
    with pytest.raises(
        AssertionError, match=r"(?s)unfinished-move: .*\(background-reassignments moves \S+ to \[1\] -> ok\)"
    ):
        cluster.assert_holds()


def test_only_the_leader_of_a_group_joins_again_for_added_partitions(busy):
    """So a broker that hides them from the leader cannot rely on the other members."""
    cluster = busy("added partitions", ["groups"])
    members = cluster._session.members("background-readers")
    wait_until(cluster, lambda: all(member.owned for member in members))
    leader = next(member for member in members if member.node.membership._watches_partitions)
    leader.node._refresh = lambda: None
    before = [sorted(member.owned) for member in members]
    wait_until(cluster, lambda: cluster._session.created["background-input"] > 2)
    cluster.wait(4000)
    assert [sorted(member.owned) for member in members] == before
    del leader.node._refresh
    leader.host.act(lambda _: leader.node._refresh())
    wait_until(cluster, lambda: any(("background-input", 2) in member.owned for member in members))


def test_refused_feature_is_skipped_and_excuses_no_record(busy, lie):
    lie(keys.DELETE_RECORDS, sets(error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED))
    cluster = busy("delete records")
    wait_until(cluster, lambda: "delete records" in cluster.skipped)
    assert "TOPIC_AUTHORIZATION_FAILED" in cluster.skipped["delete records"]
    assert cluster.features == {"delete records": 0}
    assert not cluster._session.model.records.shortened_topics()
    with pytest.warns(UserWarning, match="delete records"):
        cluster._close()


def test_subclass_draws_no_feature_that_undoes_its_choices():
    class Mine(KafkaMachine):
        background_workload = Workload(replicas=3, retention_ms=-1)
        _left_out = frozenset({"codecs"})

    def open_features(kind):
        return set(kind()._rule_options.open_features(kind.background_workload))

    assert open_features(KafkaMachine) == FEATURES.keys()
    assert FEATURES.keys() - open_features(Mine) == {"reassignments", "delete records", "codecs"}
    without_retention = type("Machine", (KafkaMachine,), {"set_retention": None})
    assert FEATURES.keys() - open_features(without_retention) == {"delete records"}


def test_examples_draw_each_feature_with_only_some_of_the_others():
    workloads = KafkaMachine()._rule_options.workloads(Workload(), "classic")
    options = settings(phases=[Phase.generate], max_examples=1000)
    for feature in FEATURES:
        assert find(
            workloads, lambda drawn, name=feature: name in drawn.features and len(drawn.features) < 8, settings=options
        )


def test_drawn_features_reach_the_simulated_brokers_and_the_saved_plan(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    example = KafkaMachine(SimulatedKafka(1))
    example._drawn_workload = Workload(features=["small limits", "follower fetching"])
    cluster = example._new_cluster()
    limits = cluster._session.transport.world.limits
    assert limits != SHIPPED
    findings = cluster._finish(None)
    assert "replica.selector.class" in findings.plan.settings["configs"]
    assert findings.plan.settings["small_limits"]
    assert run_steps(findings.plan)[0].digest == findings.plan.digest


def test_unknown_feature_is_refused_with_the_known_names():
    with pytest.raises(ValueError, match=r"no feature 'codec'.*codecs"):
        Workload(features="codec")
    with Cluster(SimulatedKafka(1)) as cluster, pytest.raises(ValueError, match=r"no feature 'codec'.*codecs"):
        cluster.start_workload(features=["codec"])


def test_last_stable_offset_may_pass_the_deleted_records_of_an_open_transaction():
    with Cluster(SimulatedKafka(1)) as cluster:
        cluster.start_workload(applications=[], partitions=1, features=["offsets by time", "delete records"])
        cluster.start_producer("shop", transactional_id="shop")
        cluster.send("shop", "background-input")
        for feature in ["delete records", *["offsets by time"] * 10]:
            cluster.take_turn(feature, 100)
        assert cluster.features["delete records"]
        assert cluster.commit_transaction("shop").ok
