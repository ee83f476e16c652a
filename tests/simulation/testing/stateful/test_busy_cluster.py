"""`Cluster` with background work, aimed faults, late requests, exactly-once loops and accepted losses."""

import re
import sys

import pytest
from benchmarks.bugs import edits
from benchmarks.bugs.sets import bugs_of
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from support.command import command
from support.sizes import every
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.testing import Cluster, SimulatedKafka

pytestmark = pytest.mark.slow

ONE = SimulatedKafka(1)
both_protocols = pytest.mark.parametrize("protocol", ["classic", "consumer"])


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def started(target=ONE, partitions=1, **options):
    cluster = Cluster(target, **options)
    cluster.create_topic("orders", partitions)
    cluster.start_producer("shop")
    return cluster


def numbers(result):
    return [record.number for record in result.value]


def processed_offset(cluster):
    return cluster.committed("background-processors", "background-input", timeout_ms=20_000).value or 0


@pytest.mark.parametrize(
    ("protocol", "fault"),
    every(
        2,
        [
            ("classic", "kill"),
            ("consumer", "stop"),
            ("classic", "pause"),
            ("consumer", "stall"),
            ("consumer", "replace"),
        ],
    ),
)
def test_workload_goes_on_after_faults_of_its_applications(protocol, fault):
    with Cluster(ONE) as cluster:
        cluster.start_workload(group_protocol=protocol)
        cluster.wait(3000)
        for application in ("writer", "transactor-1", "reader-1", "processor-1", "processor-2"):
            cluster.disturb(f"background-{application}", fault, 7000)
        cluster.wait(8000)
        before = cluster.counts
        processed = processed_offset(cluster)
        cluster.wait(6000)
        assert all(cluster.counts[kind] > before[kind] + 5 for kind in ("sends", "transactions", "commits"))
        assert processed_offset(cluster) > processed


def test_report_has_only_the_background_calls_that_matter_and_replays_exactly(monkeypatch):
    edits.inject(bugs_of("histories")["accepts_every_producer_sequence"], monkeypatch.setattr)
    cluster = Cluster(ONE)
    cluster.start_workload()
    cluster.wait(3000)
    cluster.hold("Produce", "background-writer", response=True, timeout_ms=2000)
    cluster.wait(3000)
    cluster.fault("power-off", "leader", after="Produce", delay_us=500, timeout_ms=2000)
    cluster.inspect()
    with pytest.raises(AssertionError) as caught:
        cluster.assert_holds()
    finding, _, steps = str(caught.value).partition("steps:")
    assert {*re.findall(r"record \d+", finding)} == {*re.findall(r"record \d+", steps)} != set()
    assert len(steps.splitlines()) < 15 < cluster.counts["sends"]
    code, text = command("replay", steps.split()[-1])
    assert (code, text.splitlines()[-1]) == (1, "the replay matches the saved run")


def test_last_report_under_hypothesis_has_only_the_calls_that_the_failure_needs(monkeypatch):
    monkeypatch.setattr("tautolog.testing.stateful.checks.inspection.ONCE_MORE_MS", 1000)

    @settings(deadline=None, database=None, phases=[Phase.generate, Phase.shrink])
    @given(st.none())
    def run(_):
        with Cluster(ONE) as cluster:
            cluster.accept_loss()
            cluster.create_topic("orders", config={"max.message.bytes": 1})
            cluster.start_workload()
            cluster.wait(1)

    with pytest.raises(AssertionError, match="takes no record") as caught:
        run()
    assert re.findall(r" s  (\w+)\(", str(caught.value)) == ["accept_loss", "create_topic"]


def test_hypothesis_does_not_trace_the_brokers_while_it_shrinks():
    def is_traced():
        if sys.version_info >= (3, 12):
            return sys.monitoring.get_tool(3) == "scrutineer" and bool(sys.monitoring.get_events(3))
        return "hypothesis" in repr(sys.gettrace())

    traced = []

    @settings(deadline=None, database=None, phases=list(Phase))
    @given(st.booleans())
    def run(holds):
        Cluster(ONE)._close()
        traced.append(is_traced())
        assert holds

    with pytest.raises(AssertionError):
        run()
    assert {*traced} == {False}


@pytest.mark.parametrize("inspects", [True, False])
def test_inspection_sees_a_lost_commit_that_the_next_one_would_hide(inspects):
    cluster = started()
    cluster.start_consumer("member", "billing", ["orders"])
    for loses in (True, False):
        cluster.send("shop", "orders")
        cluster.poll("member")
        assert cluster.commit("member").ok
        with pytest.MonkeyPatch.context() as patch:
            if loses and inspects:
                offsets = cluster._session.transport.world.processes["broker-1"].node.groups.offsets
                patch.setattr(type(offsets), "fetch", lambda *_: None)
            assert cluster.inspect().ok
    assert cluster._session.has_failed() is inspects


def test_fault_waits_for_its_request_and_finds_its_role():
    with started(SimulatedKafka()) as cluster:
        cluster.start_producer("payer", transactional_id="id")
        coordinator = cluster._session.leaders([TRANSACTIONS_TOPIC])[TRANSACTIONS_TOPIC, 0]
        killed = cluster.fault("kill", "coordinator", after="EndTxn")
        assert cluster.send("payer", "orders").ok
        assert killed.status == "unknown"
        committed = cluster.commit_transaction("payer", timeout_ms=10)
        assert (killed.value, committed.status) == ((coordinator,), "unknown")
        disarmed = cluster.fault("kill", "all", after="Produce")
        cluster.heal()
        assert cluster.send("shop", "orders").ok
        assert (disarmed.status, cluster.counts["faults"]) == ("refused", 1)
        assert cluster.fault("pause", "all", for_ms=1).value == (1, 2, 3)


@pytest.mark.parametrize(("for_ms", "overlap_ms", "left"), [(900, 10, [2]), (900, None, [1, 2]), (None, 10, [1, 2])])
def test_overlap_shortens_only_the_timed_faults_of_other_brokers(for_ms, overlap_ms, left):
    with Cluster() as cluster:
        cluster.fault("pause", 1, for_ms=for_ms)
        cluster.fault("pause", 2, for_ms=900, overlap_ms=overlap_ms)
        cluster.wait(20)
        assert list(cluster._session.nemesis.active) == left


@both_protocols
def test_stalled_member_holds_up_a_rebalance(protocol):
    with Cluster(ONE) as cluster:
        cluster.start_workload(group_protocol=protocol, every_ms=10_000)
        cluster.disturb("background-reader-1", "stop", 1000)
        cluster.wait(1000)
        cluster.disturb("background-reader-2", "stall", 3000)
        for has_partitions in (False, True):
            cluster.wait(2900)
            assert bool(cluster._session.consumers["background-reader-1"].owned) is has_partitions


@pytest.mark.parametrize(("response", "stored"), [(False, []), (True, [1])])
def test_held_message_arrives_after_its_sender_has_given_up(response, stored):
    with started() as cluster:
        cluster.start_producer("plain", idempotent=False)
        cluster.hold("Produce", "plain", response=response)
        assert cluster.send("plain", "orders", timeout_ms=3000).error == "timed out"
        assert numbers(cluster.read("orders")) == stored
        cluster.release()
        cluster.wait(50)
        assert numbers(cluster.read("orders")) == [1]


def test_batch_that_is_out_of_sequence_stays_unknown_while_an_earlier_attempt_can_arrive():
    with started() as cluster:
        cluster.send("shop", "orders")
        for _ in range(6):
            cluster.hold("Produce", "shop")
        cluster.send("shop", "orders", timeout_ms=1990)
        second = cluster.send("shop", "orders", timeout_ms=0)
        cluster.wait(12_000)
        assert (second.status, second.error) == ("unknown", "OUT_OF_ORDER_SEQUENCE_NUMBER")
        cluster.release()
        cluster.wait(50)
        assert numbers(cluster.read("orders")) == [1, 2, 3]


def end_late(cluster, first, second, **producer):
    """The first attempt to end a transaction arrives in the next one. Return what a consumer gets."""
    cluster.create_topic("other")
    cluster.start_producer("payer", transactional_id="id", **producer)
    cluster.send("payer", "orders")
    cluster.hold("EndTxn")
    assert getattr(cluster, f"{first}_transaction")("payer", timeout_ms=5000).ok
    cluster.send("payer", "orders")
    cluster.release()
    cluster.wait(100)
    cluster.send("payer", "other")
    assert getattr(cluster, f"{second}_transaction")("payer").ok
    return numbers(cluster.read("orders"))


@pytest.mark.parametrize("producer", [{"library": "librdkafka"}, {"transaction_version": 1}])
@pytest.mark.parametrize(("first", "second", "read"), [("commit", "abort", [1, 2]), ("abort", "commit", [])])
def test_late_end_with_version_1_is_a_known_flaw(producer, first, second, read):
    with pytest.warns(UserWarning, match="record 2 of orders-0 .*KAFKA-17754"), started() as cluster:
        assert end_late(cluster, first, second, **producer) == read


def test_known_flaw_fails_the_test_that_asks_for_it_and_its_replay():
    cluster = started(fail_on_known_flaws=True)
    end_late(cluster, "commit", "abort", library="librdkafka")
    with pytest.raises(AssertionError, match=r"its transaction is aborted \(KAFKA-17754") as caught:
        cluster.assert_holds()
    assert command("replay", str(caught.value).split()[-1])[0] == 1


def test_late_end_with_version_2_has_no_effect_and_no_excuse():
    with started(fail_on_known_flaws=True) as cluster:
        assert end_late(cluster, "commit", "abort") == [1]
    cluster = started(SimulatedKafka(1, without="KAFKA_17754_END_TXN_EPOCH"))
    with pytest.raises(AssertionError, match="forbidden-record"), cluster:
        end_late(cluster, "commit", "abort")


@pytest.mark.parametrize(("library", "status"), [("java", "ok"), ("librdkafka", "unknown")])
def test_only_java_repeats_a_batch_of_a_transaction_that_it_aborts(library, status):
    with started() as cluster:
        cluster.start_producer("payer", transactional_id="id", library=library)
        cluster.hold("Produce")
        sent = cluster.send("payer", "orders", timeout_ms=500)
        assert cluster.abort_transaction("payer", timeout_ms=5000).ok
        assert sent.status == status


@both_protocols
def test_loop_writes_one_output_for_each_input_through_an_abort_and_a_kill(protocol):
    with started() as cluster:
        cluster.create_topic("invoices")
        cluster.send("shop", "orders", key="alice")
        cluster.start_consumer("member", "billing", ["orders"], protocol=protocol)
        cluster.start_producer("payer", transactional_id="id")

        def restart(name):
            return cluster.start_producer(name, transactional_id="id")

        for end in (cluster.abort_transaction, restart, cluster.commit_transaction):
            assert numbers(cluster.transform("member", "payer", "invoices")) == [1]
            assert cluster.committed("billing", "orders", timeout_ms=0).error == "UNSTABLE_OFFSET_COMMIT"
            assert cluster.poll("member").status == "refused"
            assert end("payer").ok
        assert [(record.key, record.value) for record in cluster.read("invoices").value] == [("alice", "1")]
        assert cluster.committed("billing", "orders").value == 1


def test_values_headers_and_tombstones_are_read_as_they_were_sent():
    with started() as cluster:
        cluster.send("shop", "orders", value="3 äpfel", headers=[("a", "1"), ("a", None)])
        cluster.send("shop", "orders", value="")
        cluster.send("shop", "orders", key="k", tombstone=True, headers={"b": ""})
        assert [(record.number, record.value, record.headers) for record in cluster.read("orders").value] == [
            (1, "3 äpfel", (("a", "1"), ("a", None))),
            (2, "", ()),
            (3, None, (("b", ""),)),
        ]


@both_protocols
def test_member_that_leaves_gives_up_its_partitions_before_its_session_ends(protocol):
    with started(partitions=2) as cluster:
        for name in "ab":
            cluster.start_consumer(name, "billing", ["orders"], protocol=protocol)
        cluster.wait(3000)
        assert len(cluster.assignment("b").value) == 1
        cluster.leave_group("a")
        cluster.wait(2500)
        assert (cluster.assignment("a").value, cluster.assignment("b").value) == ([], [("orders", 0), ("orders", 1)])
        assert cluster.commit("a").status == "refused"
        cluster.leave_group("b")
        cluster.send("shop", "orders")


@pytest.mark.parametrize("starts", [1, 2, 3, 4])
def test_generations_can_start_again_when_an_empty_group_changes_its_protocol(starts):
    cluster = started(partitions=2)
    for _ in range(starts):
        cluster.start_consumer("old", "billing", ["orders"], timeout_ms=10_000)
    cluster.pause_consumer("old")
    cluster.wait(7000)
    cluster.start_consumer("new", "billing", ["orders"], protocol="consumer")
    cluster.poll("old")
    cluster.pause_consumer("new")
    cluster.wait(8000)
    cluster.assert_holds()


@pytest.mark.parametrize("accepts", [True, False])
def test_producer_can_accept_the_loss_of_what_only_the_leader_had(accepts):
    cluster = started(SimulatedKafka())
    cluster.start_producer("quick", idempotent=False, acks=1, accept_loss=accepts)
    cluster.send("quick", "orders")
    cluster.wait(100)
    cluster.fault("isolate", cluster.leader("orders").value)
    assert cluster.send("quick", "orders").value.offset == 1
    cluster.fault("power-off", "leader")
    cluster.wait(8000)
    cluster.heal()
    assert numbers(cluster.read("orders")) == [1]
    assert cluster._finish(None).is_violated is not accepts


@pytest.mark.parametrize(
    ("accepted", "holds"), [({}, True), ({"faults": ["kill"]}, False), ({"topics": ["other"]}, False)]
)
def test_accepted_loss_covers_only_its_topics_and_faults(accepted, holds):
    cluster = started(SimulatedKafka(1, fsync="never"))
    cluster.create_topic("other")
    cluster.accept_loss(**accepted)
    cluster.wait(3000)
    for _ in range(5):
        cluster.send("shop", "orders")
    cluster.fault("power-off", 1)
    cluster.heal()
    assert len(cluster.read("orders").value) < 5
    assert cluster._finish(None).is_violated is not holds
