"""`Cluster` in the simulator: what its calls return, what a failure leaves, and its replay."""

import json
import re
from pathlib import Path

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from support.command import command
from tautolog.protocol.messages.update_features import FeatureUpdateKey, UpdateFeaturesRequest
from tautolog.testing import Cluster, ExternalKafka, KafkaMachine, SimulatedKafka
from tautolog.testing.stateful.brokers.simulator import EFFECTS

pytestmark = pytest.mark.slow

ONE = SimulatedKafka(1)


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def started(target=ONE, **topic):
    cluster = Cluster(target)
    assert cluster.create_topic("orders", **topic).ok
    cluster.start_producer("shop")
    return cluster


def numbers(result):
    assert result.ok
    return [record.number for record in result.value]


def files_of(message):
    return {kind: Path(path) for kind, path in re.findall(r"(?m)^(history|picture|replay): (?:.* )?(\S+)$", message)}


def test_call_returns_a_result_a_refusal_or_unknown_which_can_change_later():
    with started() as cluster:
        assert cluster.send("shop", "orders").value.offset == 0
        assert cluster.create_topic("orders").error == "TOPIC_ALREADY_EXISTS"
        too_large = cluster.send("shop", "orders", padding=2 << 20)
        assert (too_large.status, too_large.error) == ("refused", "MESSAGE_TOO_LARGE")
        cluster.fault("lose-responses", 1, for_ms=3000)
        late = cluster.send("shop", "orders")
        assert late.status == "unknown"
        cluster.wait(5000)
        assert (late.status, late.value.offset) == ("ok", 1)
        assert numbers(cluster.read("orders")) == [1, 3]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_group_goes_on_at_its_commit(protocol):
    with started() as cluster:
        for _ in range(3):
            cluster.send("shop", "orders")
        assert cluster.start_consumer("member", "billing", ["orders"], protocol=protocol).ok
        assert numbers(cluster.poll("member", 1)) == [1]
        assert cluster.commit("member").value == {("orders", 0): 1}
        assert numbers(cluster.poll("member", 1)) == [2]
        cluster.start_consumer("member", "billing", ["orders"], protocol=protocol)
        assert numbers(cluster.poll("member", timeout_ms=20_000)) == [2, 3]
        assert cluster.committed("billing", "orders").value == 1


def test_paused_consumer_is_removed_and_its_commit_is_refused():
    with started() as cluster:
        cluster.send("shop", "orders")
        cluster.start_consumer("slow", "billing", ["orders"])
        assert numbers(cluster.poll("slow")) == [1]
        cluster.pause_consumer("slow")
        assert cluster.start_consumer("other", "billing", ["orders"], timeout_ms=20_000).ok
        assert cluster.commit("slow").error == "UNKNOWN_MEMBER_ID"


def test_only_committed_transactions_are_read():
    with started() as cluster:
        cluster.start_producer("old", transactional_id="id")
        for end in (cluster.commit_transaction, cluster.abort_transaction):
            cluster.send("old", "orders")
            assert end("old").ok
        assert cluster.commit_transaction("old").error == "no transaction is open"
        cluster.send("old", "orders")
        assert cluster.read("orders", timeout_ms=500).status == "unknown"
        cluster.start_producer("new", transactional_id="id")
        assert cluster.commit_transaction("old").status == "refused"
        assert numbers(cluster.read("orders")) == [1]


def test_replaced_producer_stays_fenced_and_its_successor_commits():
    def commits(target):
        with started(target) as cluster:
            for producer in ("old", "new"):
                cluster.start_producer(producer, transactional_id="id")
            return [
                (cluster.send(name, "orders"), cluster.commit_transaction(name))[1].status
                for name in ("old", "old", "new")
            ]

    assert commits(ONE) == ["refused", "refused", "ok"]
    with pytest.raises(AssertionError, match="a producer that was replaced must not write"):
        commits(SimulatedKafka(1, without=["KIP_98_INIT_PRODUCER_ID_EPOCH"]))


@pytest.mark.parametrize(("config", "left"), [({"retention.ms": 1000}, []), ({"cleanup.policy": "compact"}, [2, 3])])
def test_retention_and_compaction_happen_and_only_the_model_checks_their_topic(config, left):
    def run():
        with started(config={"segment.ms": 100, "min.cleanable.dirty.ratio": 0.01}) as cluster:
            for key in "aab":
                cluster.send("shop", "orders", key=key)
                cluster.wait(200)
            cluster.configure_topic("orders", config)
            cluster.wait(5000)
            assert numbers(cluster.read("orders")) == left
            cluster.create_topic("kept")
            raise KeyError

    with pytest.raises(KeyError) as caught:
        run()
    history = files_of(caught.value.__notes__[0])["history"].read_text("utf-8")
    assert ("kept-0" in history, "orders-0" in history) == (True, False)


def test_topic_begins_anew_after_its_deletion():
    with started() as cluster:
        cluster.send("shop", "orders")
        assert cluster.delete_topic("orders").ok
        assert cluster.create_topic("orders").ok
        assert cluster.send("shop", "orders").value.offset == 0
        assert numbers(cluster.read("orders")) == [2]


@pytest.mark.parametrize("fault", EFFECTS)
def test_each_fault_reaches_the_leader_and_loses_nothing(fault):
    with started(SimulatedKafka(check_invariants=fault == "disk-slow")) as cluster:
        assert cluster.send("shop", "orders").ok
        leader = cluster.leader("orders").value
        cluster.fault(fault, leader)
        sent = cluster.send("shop", "orders", padding=1000, timeout_ms=20)
        undisturbed = sent.ok and cluster.leader("orders").value == leader
        assert undisturbed is fault.startswith("clock")


def lose_a_record(**config):
    target = SimulatedKafka(without="KIP_106_CLEAN_ELECTION")
    cluster = started(target, replicas=2, config={"min.insync.replicas": 1, **config})
    for _ in range(2):
        cluster.send("shop", "orders")
        cluster.fault("kill", cluster.leader("orders").value, for_ms=2000)
        cluster.wait(1000)
    cluster.wait(3000)
    with pytest.raises(AssertionError) as caught:
        cluster.assert_holds()
    return str(caught.value)


def test_lost_record_is_reported_once_and_the_replay_repeats_it_exactly():
    message = lose_a_record()
    assert re.sub(r"[\d.]+ s$", "T", message.partition("\nsteps:")[0]).splitlines() == [
        "broken guarantee: acknowledged records must survive",
        "lost-record: record 2 of orders-0 was at offset 1, but the partition ends at 1; seen by reader at T",
    ]
    files = files_of(message)
    assert "vanished" in command("check", files["history"])[1]
    code, text = command("replay", files["replay"], "--html", "run.html")
    assert (code, text.splitlines()[-1]) == (1, "the replay matches the saved run")
    picture = files["picture"].read_text("utf-8")
    assert picture == Path("run.html").read_text("utf-8")
    moments = re.findall(r'<a href="#m\d+">[^<]*?(kill|shop: |no longer has offset 1 of orders-0)', picture)
    assert moments == ["kill", "shop: ", "kill", "no longer has offset 1 of orders-0"]
    assert command("replay", files["replay"], "--with", "KIP_106_CLEAN_ELECTION", "--tries", 1)[0] == 0


def test_model_finds_a_lost_record_in_a_topic_that_the_checkers_do_not_get():
    message = lose_a_record(**{"retention.ms": 3_600_000})
    assert "lost-record: record 2 of orders-0 was at offset 1" in message
    files = files_of(message)
    assert "record 2 of orders-0 was at offset 1" in files["picture"].read_text("utf-8")
    code, text = command("replay", files["replay"], "--html", "run.html")
    assert (code, text.splitlines()[-1]) == (1, "the replay matches the saved run")


def lose_the_only_record(cluster):
    cluster.wait(3000)
    cluster.send("shop", "orders")
    cluster.fault("power-off", 1)
    assert cluster.heal().ok
    assert numbers(cluster.read("orders")) == []


@pytest.mark.parametrize("config", [{}, {"retention.bytes": 1 << 30}])
def test_loss_that_a_read_has_shown_counts_although_the_topic_is_deleted_later(config):
    cluster = started(SimulatedKafka(1, fsync="never"), config=config)
    lose_the_only_record(cluster)
    cluster.delete_topic("orders")
    with pytest.raises(AssertionError, match="record 1 of orders-0 was at offset 0, but the partition ends at 0"):
        cluster.assert_holds()


def test_refused_config_keeps_no_topic_from_the_checkers():
    cluster = started(SimulatedKafka(1, fsync="never"))
    assert cluster.configure_topic("orders", {"retention.ms": 1, "segment.ms": "soon"}).status == "refused"
    assert cluster.create_topic("orders", config={"cleanup.policy": "compact"}).status == "refused"
    lose_the_only_record(cluster)
    with pytest.raises(AssertionError, match="lost-record") as caught:
        cluster.assert_holds()
    assert "vanished" in command("check", files_of(str(caught.value))["history"])[1]


def test_read_waits_for_a_record_that_only_the_leader_has_acknowledged():
    with started(SimulatedKafka()) as cluster:
        cluster.start_producer("quick", idempotent=False, acks=1)
        for count in (1, 2, 3):
            assert cluster.send("quick", "orders", padding=900_000).ok
            assert len(numbers(cluster.read("orders"))) == count


def test_compaction_removes_records_without_a_key():
    with started(config={"segment.ms": 100, "min.cleanable.dirty.ratio": 0.01}) as cluster:
        for key in (None, "a"):
            cluster.send("shop", "orders", key=key)
            cluster.wait(200)
        cluster.configure_topic("orders", {"cleanup.policy": "compact"})
        cluster.wait(3000)
        assert numbers(cluster.read("orders")) == [2]


def test_marker_that_a_new_coordinator_writes_again_is_no_unexplained_hole():
    """Before KIP-890, a leader cannot recognise the second copy."""
    cluster = started(SimulatedKafka())
    admin = cluster._session.admin
    downgrade = UpdateFeaturesRequest(feature_updates=[FeatureUpdateKey("transaction.version", 1, upgrade_type=2)])
    assert not admin._ask(admin.brokers[1], downgrade).error_code
    admin.transaction_version = 1
    cluster.create_topic("stuck", replicas=1)
    cluster.start_producer("payer", transactional_id="id")
    for topic in ("orders", "stuck"):
        assert cluster.send("payer", topic).ok
    absent = cluster.leader("stuck").value
    cluster.fault("kill", absent)
    assert cluster.commit_transaction("payer", timeout_ms=8000).ok
    for _ in range(2):
        for broker in sorted({*cluster.brokers} - {absent}):
            cluster.fault("kill", broker, for_ms=100)
        cluster.wait(10_000)
    cluster.heal()
    assert cluster.send("shop", "orders").value.offset > 3
    cluster.assert_holds()


def test_brokers_that_take_no_record_do_not_hold():
    with pytest.raises(AssertionError, match="orders-0 takes no record: MESSAGE_TOO_LARGE"):
        started(config={"max.message.bytes": 1}).assert_holds()


def test_failure_of_an_own_rule_is_shrunk_and_replayed_without_the_test():
    class Mine(RuleBasedStateMachine):
        def __init__(self):
            super().__init__()
            self.cluster = started()

        @rule(count=st.integers(1, 3))
        def send(self, count):
            for _ in range(count):
                assert self.cluster.send("shop", "orders").value.offset < 1, "too far"

        def teardown(self):
            self.cluster.assert_holds()

    with pytest.raises(AssertionError, match="too far") as caught:
        run_state_machine_as_test(Mine, settings=settings(phases=[Phase.generate, Phase.shrink], stateful_step_count=3))
    path = files_of("\n".join(caught.value.__notes__))["replay"]
    code, text = command("replay", path)
    assert (code, text.count(" send("), text.splitlines()[-1]) == (1, 2, "the replay matches the saved run")
    assert "test-failed: AssertionError: too far" in text
    plan = json.loads(path.read_text("utf-8"))
    del plan["workload"]["steps"][-1]
    path.write_text(json.dumps(plan), "utf-8")
    code, text = command("replay", path)
    assert (code, "'steps' was edited" in text) == (2, True)


def test_transactional_producer_can_be_replaced_before_the_cluster_has_started():
    machine = KafkaMachine(ONE)
    machine.replace_transactional_producer(to=("orders", 0))
    assert machine.cluster.send(machine.transactional, "orders").ok
    machine.teardown()


def test_subclass_can_use_the_cluster_in_its_own_initialize_and_leave_rules_out():
    seen = []

    class Mine(KafkaMachine):
        target = ONE
        kill = None

        @initialize()
        def before_all(self):
            seen.append(self.cluster.create_topic("mine").ok)

    run_state_machine_as_test(Mine, settings=settings(max_examples=2, stateful_step_count=3))
    assert set(seen) == {True}


@pytest.mark.parametrize(
    ("call", "problem"),
    [
        (lambda cluster: cluster.send("nobody", "orders"), "there is no producer 'nobody'; this cluster has shop"),
        (lambda cluster: cluster.send("shop", "orders", 1), "has no partition 1"),
        (lambda cluster: cluster.send("shop", "orders", key=b"bytes"), "takes only texts, numbers"),
        (lambda cluster: cluster.wait(0.5), "ms=0.5: expected a whole number"),
        (lambda cluster: cluster.create_topic("x" * 101), "a name has up to 100 letters"),
        (lambda cluster: cluster.fault("kill", 2), "there is no broker 2"),
        (lambda cluster: cluster.fault("melt", 1), "there is no fault 'melt'"),
        (lambda cluster: cluster.commit_transaction("shop"), "has no transactional_id"),
        (lambda cluster: cluster.start_producer("p", acks=1), "needs idempotent=False"),
        (lambda cluster: cluster.start_consumer("shop", "g", ["orders"]), "belongs to another kind of client"),
        (lambda cluster: cluster.start_consumer("c", "g", "orders"), "expected a list of names"),
        (lambda cluster: cluster.send("shop", "orders", value="a", tombstone=True), "a tombstone has no value"),
        (lambda cluster: cluster.send("shop", "orders", headers={"a": 1}), "expected names, each with a text"),
        (lambda cluster: cluster.fault("kill", "boss"), "there is no broker 'boss'"),
        (lambda cluster: cluster.fault("kill", "leader", after="Lunch"), "there is no moment 'Lunch'"),
        (lambda cluster: cluster.fault("kill", "receiver"), "need after"),
        (lambda cluster: cluster.hold("EndTxn", "nobody"), "there is no client 'nobody'"),
        (lambda cluster: cluster.disturb("shop", "kill"), "there is no application 'shop'"),
        (lambda cluster: cluster.accept_loss("orders"), "expected a list of names"),
        (lambda cluster: cluster.start_producer("p", library="librdkafka"), "need a transactional_id"),
        (lambda cluster: cluster.start_workload(library="librdkafka", transaction_version=2), "the highest is 1"),
        (lambda _: SimulatedKafka(without=["NOTHING"]), "there is no protection 'NOTHING'"),
        (lambda _: ExternalKafka("localhost"), "expected HOST:PORT"),
        (lambda _: ExternalKafka("127.0.0.1:1", stop=print), "give both stop and start"),
    ],
)
def test_wrong_argument_is_refused(call, problem):
    with started() as cluster, pytest.raises(ValueError, match=re.escape(problem)):
        call(cluster)


@pytest.mark.parametrize(
    ("step", "problem"),
    [
        ({"call": "assert_holds", "arguments": {}}, "wrong step 1: expected 'arguments', and a 'call' among"),
        ({"call": "wait", "arguments": {"seconds": 1}}, "wrong step 1: missing a required argument"),
        ({"call": "poll", "arguments": {"consumer": []}}, "wrong step 1: there is no consumer []"),
    ],
)
def test_replay_refuses_a_wrong_step(step, problem):
    workload = {"brokers": 1, "steps": [step]}
    plan = {"version": 1, "seed": 0, "settings": {}, "without": [], "workload": workload, "faults": [], "digest": ""}
    Path("plan.json").write_text(json.dumps(plan), "utf-8")
    code, text = command("replay", "plan.json")
    assert (code, problem in text) == (64, True)


def test_member_that_is_rejoining_sends_its_offsets_with_its_last_generation():
    """A cooperative member keeps its partitions meanwhile. With generation -1, an empty group would accept a zombie's offsets."""
    with started() as cluster:
        cluster.send("shop", "orders")
        start = cluster._session.start_consumer
        member = start("first", "billing", ["orders"], "classic", assignors=["cooperative-sticky"])
        assert numbers(cluster.poll("first", timeout_ms=10_000)) == [1]
        before = member.polled()
        start("second", "billing", ["orders"], "classic", assignors=["cooperative-sticky"])
        cluster.wait(2000)
        cluster.pause_consumer("second")
        start("third", "billing", ["orders"], "classic", assignors=["cooperative-sticky"])
        cluster.wait(2000)
        assert member._node.membership.assigned_generation == -1
        assert member.polled().offsets == before.offsets
        assert member.polled().generation >= before.generation
