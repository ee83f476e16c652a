"""`KafkaMachine` holds on simulated brokers, and finds a bug. `make test-installs` also runs this file."""

from collections import Counter

import pytest
from benchmarks.bugs import edits
from benchmarks.bugs.sets import bugs_of
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.errors import InvalidArgument
from hypothesis.stateful import initialize, rule, run_state_machine_as_test

from support.sizes import FIRST_SEED, seeds, size
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka, Workload
from tautolog.testing.stateful.examples.scenarios import IDLE_MS
from tautolog.testing.stateful.examples.subsystems import RECREATE, SUBSYSTEMS
from tautolog.testing.stateful.model.violations import Violation


def checked_machine(brokers, protocol):
    class Machine(KafkaMachine):
        target = SimulatedKafka(brokers, check_invariants=True, check_models=True)
        group_protocol = protocol

    return Machine


def test_short_examples_hold():
    """`make test-installs` runs this with only the libraries of the README."""
    options = settings(max_examples=2, stateful_step_count=3, suppress_health_check=list(HealthCheck))
    run_state_machine_as_test(checked_machine(1, "classic"), settings=options)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("brokers", "protocol"),
    size([(3, "classic"), (1, "consumer")], [(3, "classic"), (3, "consumer"), (1, "classic"), (5, "consumer")]),
)
def test_simulated_brokers_keep_the_guarantees_of_the_model(brokers, protocol):
    counts = checked_machine(brokers, protocol).search(examples=size(2, 8), steps=size(20, 50), seed=FIRST_SEED)
    assert counts["faults"]


@pytest.mark.slow
@pytest.mark.parametrize("kind", size(["narrow", "misbehaving"], ["narrow", "quiet", "misbehaving"]))
def test_drawn_examples_of_the_other_kinds_hold(kind):
    class Machine(KafkaMachine):
        target = SimulatedKafka(size(1, 3), check_invariants=True, check_models=True)
        example_kinds = (kind,)

    for seed in seeds(1, 8):
        assert Machine.search(examples=1, steps=size(3, 40), seed=seed)["sends"]


@pytest.mark.slow
@pytest.mark.parametrize("subsystem", SUBSYSTEMS)
def test_narrow_example_has_one_topic_and_can_take_each_operation_aim_and_hold(subsystem):
    machine = KafkaMachine(SimulatedKafka(1))
    machine.start(0, f"narrow {subsystem}")
    scenario, cluster = machine._drawn_scenario, machine.cluster
    scenario.operate([RECREATE, "writer"])
    for role, moment in scenario.aims:
        cluster.fault("kill", role, after=moment)
    for held in (*scenario.held, *scenario.held_of_brokers):
        cluster.hold(*held)
    assert (len(cluster._session.partitions), len(cluster._session.deleted)) == (1, 1)
    machine.teardown()


@pytest.mark.slow
def test_quiet_example_outlasts_the_retention_of_offsets():
    machine = KafkaMachine(SimulatedKafka(1))
    machine.start(0, "quiet groups")
    machine.cluster.wait(10_000)
    machine.outlast_the_expiries("kill", 0, IDLE_MS, ["writer", "reader-1", "reader-2"] * 3)
    machine.teardown()
    assert machine.cluster._session.model.incomplete_topics() == {"background-input": "committed offsets have expired"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("request_name", "response", "timer"),
    [("SyncGroup", False, "_sync_overdue"), ("JoinGroup", True, "_reservation_over")],
)
def test_client_that_is_lost_half_way_fires_the_timers_of_a_rebalance(request_name, response, timer, monkeypatch):
    fired, fire = [], getattr(Rebalances, timer)
    monkeypatch.setattr(Rebalances, timer, lambda *arguments: fired.append(fire(*arguments)))
    for seed in range(30):
        machine = KafkaMachine(SimulatedKafka(1, check_invariants=True))
        machine.start(seed, "quiet groups")
        machine.outlast_the_expiries("kill", 0, 8000, [], ((request_name, None), response))
        machine.teardown()
        if fired:
            break
    assert fired


def test_subclass_has_the_rules_of_all_kinds_that_suit_it_unless_it_chooses():
    def kinds(machine):
        return {rule.function.example_kind for rule in machine().rules}

    plain = type("Plain", (KafkaMachine,), {})
    assert kinds(KafkaMachine) == {"busy", "narrow", "quiet"}
    assert kinds(plain) == kinds(KafkaMachine)
    assert kinds(type("Idle", (plain,), {"background_workload": None})) == {"busy"}
    assert only("send").example_kinds == ("busy",)
    assert kinds(type("Patient", (plain,), {"example_kinds": ["busy", "quiet"]})) == {"busy", "quiet"}
    assert kinds(type("Rough", (plain,), {"example_kinds": ["misbehaving"]})) == {"busy", "narrow"}
    quiet = type("Quiet", (KafkaMachine,), {"example_kinds": ["quiet"]})
    assert type("Mixed", (plain, quiet), {}).example_kinds == ["quiet"]
    with pytest.raises(ValueError, match="expected a list with some of busy, narrow, quiet"):
        type("Wrong", (plain,), {"example_kinds": "quiet"})


@pytest.mark.slow
def test_no_rule_follows_a_violation_but_the_last_read_does(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    class Mine(only()):
        target = SimulatedKafka(1)
        background_workload = None

        @rule()
        def violate(self):
            self.cluster.wait(7)
            self.cluster._session.model.violations.append(Violation("lost-record", "a record is missing"))

    with pytest.raises(AssertionError, match="a new consumer reads") as failure:
        Mine.search(examples=1, seed=0)
    assert str(failure.value).count("wait(ms=7)") == 1


@pytest.mark.slow
def test_machine_finds_an_injected_bug(monkeypatch, tmp_path):
    edits.inject(bugs_of("histories")["accepts_every_producer_sequence"], monkeypatch.setattr)
    monkeypatch.chdir(tmp_path)
    with pytest.raises(AssertionError, match=r"record \d+ of \S+ is at the offsets \d+ and \d+"):
        KafkaMachine.search(SimulatedKafka(1, check_invariants=False, check_models=False), seconds=270, seed=0)


def run(machine, examples, steps):
    phases, checks = [Phase.generate], list(HealthCheck)
    options = settings(
        max_examples=examples,
        stateful_step_count=steps,
        phases=phases,
        suppress_health_check=checks,
        report_multiple_bugs=False,
    )
    run_state_machine_as_test(machine, settings=options)


def only(*kept):
    """A machine without the other rules."""
    names = [name for name, member in vars(KafkaMachine).items() if hasattr(member, "hypothesis_stateful_rule")]
    assert {*kept} < {*names}
    return type("Machine", (KafkaMachine,), {name: None for name in names if name not in kept})


class PowerCuts(only("power_off", "kill", "fail_over_and_inspect", "heal", "transaction", "send_poll_and_commit")):
    def _set_up(self, cluster):
        cluster.accept_loss(faults=["power-off"])
        super()._set_up(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("brokers", size([3], [1, 3]))
def test_power_cuts_with_syncs_at_intervals_tear_no_transaction_and_let_no_group_skip(brokers):
    target = SimulatedKafka(brokers, fsync="interval", check_invariants=True)
    assert PowerCuts.search(target, examples=size(3, 8), steps=size(10, 30), seed=FIRST_SEED)["faults"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protection", "finding"),
    [("TRANSACTION_SYNC_ORDER", "transaction"), ("COMMITTED_OFFSET_LIMIT", "commit-beyond-end")],
)
def test_machine_finds_what_a_power_cut_does_without_a_protection(protection, finding, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    def search():
        for seed in range(40):
            machine = PowerCuts(SimulatedKafka(1, fsync="interval", without=protection))
            machine.start(seed)
            machine.cluster.wait(2500)
            machine.send_poll_and_commit(("orders", 0), "member-1")
            machine.transaction([("orders", 1), ("events", 0)], commit=True)
            machine.cluster.fault("power-off", "all")
            machine.teardown()

    with pytest.raises(AssertionError, match=rf"^broken guarantee: .*\n.*{finding}"):
        search()


@pytest.mark.slow
def test_subclass_gets_no_fault_that_it_has_removed_and_no_workload_that_it_has_not_left_open():
    steps = []

    class Mine(only("stop", "fail_over_and_inspect", "heal")):
        target = SimulatedKafka(1)
        group_protocol = "consumer"
        background_workload = Workload(library="librdkafka")

        def teardown(self):
            steps.extend(self._started_cluster._steps if self._started_cluster else ())
            super().teardown()

    for seed in range(1, 50):
        Mine.search(examples=1, steps=4, seed=seed)
        if seed > 3 and any(step.call == "inspect" for step in steps):
            break
    faults = [step.arguments for step in steps if step.call == "fault"]
    assert {fault["fault"] for fault in faults} == {"stop"}
    assert any(step.call == "inspect" for step in steps)
    drawn = [step.arguments for step in steps if step.call == "start_workload"]
    assert {(workload["group_protocol"], workload["library"]) for workload in drawn} == {("consumer", "librdkafka")}
    assert len({str(workload["config"]) for workload in drawn}) > 1


@pytest.mark.slow
def test_hypothesis_shrinks_the_failure_of_a_rule_of_the_user(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    class Mine(only("heal")):
        target = SimulatedKafka(1)
        background_workload = None

        @rule(ms=st.integers(1, 100))
        def believe(self, ms):
            self.cluster.wait(ms)
            assert ms < 7, "a false belief"

    options = settings(stateful_step_count=4, report_multiple_bugs=False, phases=[Phase.generate, Phase.shrink])
    with pytest.raises(AssertionError, match="a false belief") as failure:
        run_state_machine_as_test(Mine, settings=options)
    assert "state.start(seed=0, workload=None)\nstate.believe(ms=7)\n" in "\n".join(failure.value.__notes__)


@pytest.mark.slow
def test_example_has_at_most_two_lasting_faults(monkeypatch):
    faults = Counter()
    monkeypatch.setattr(Cluster, "outlast", lambda cluster, *_: faults.update([cluster]))

    class Mine(only("outlast_a_fault", "slow_down", "heal")):
        target = SimulatedKafka(1, fsync="interval", check_invariants=True)
        background_workload = None

    for seed in range(6):
        Mine.search(examples=1, steps=20, seed=seed)
    assert max(faults.values()) == 2


def test_default_deadline_is_named_before_any_example_runs():
    with pytest.raises(InvalidArgument, match="add deadline=None"):
        run_state_machine_as_test(KafkaMachine, settings=settings(max_examples=3, deadline=200))


def test_example_tells_the_statistics_how_much_it_has_done(monkeypatch):
    events = {}
    monkeypatch.setattr("hypothesis.event", events.__setitem__)

    class Mine(only("heal")):
        target = SimulatedKafka(1, check_models=False)
        background_workload = None

        @initialize()
        def work(self):
            for _ in range(10):
                self.cluster.send(self.transactional, "orders")
            self.cluster.commit_transaction(self.transactional)

    run(Mine, 1, 2)
    assert events == {"sends": "10 to 99", "transactions": "1 to 9", "commits": "none", "faults": "none"}
