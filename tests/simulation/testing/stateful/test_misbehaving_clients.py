"""Misbehaving clients hold on right brokers, and find the bugs that no ordinary client meets."""

import pytest
from hypothesis import find, settings
from hypothesis.errors import NoSuchExample

from support.sizes import seeds, size
from tautolog.core.controller import creation
from tautolog.core.groups.share.heartbeats import ShareHeartbeats
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import API_VERSIONS
from tautolog.sim import plan
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka
from tautolog.testing.stateful.background.base import INPUT
from tautolog.testing.stateful.examples.scenarios import SubsystemScenario
from tautolog.testing.stateful.examples.subsystems import SUBSYSTEMS
from tautolog.testing.stateful.findings.replay import run_steps
from tautolog.testing.stateful.findings.shrinking import remove_steps
from tautolog.testing.stateful.misbehaving import ALLOWED_CONFIGS, CLIENTS, PREFIX

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def misbehave(clients, for_ms, *, brokers=1, check_invariants=True, seed=0):
    with Cluster(SimulatedKafka(brokers, check_invariants=check_invariants), seed=seed) as cluster:
        cluster.start_workload(applications=["background-writer"], every_ms=1000, misbehaving=clients)
        cluster.wait(for_ms)


def test_all_clients_hold_beside_each_other(lie):
    senders = set()
    lie(API_VERSIONS, lambda _, request: senders.add(request.client_id))
    for seed in seeds(1, 5):
        misbehave(list(CLIENTS), size(1000, 5000), brokers=size(1, 3), seed=seed)
    assert senders >= {PREFIX + kind.name for kinds, _ in CLIENTS.values() for kind in kinds}


def test_offsets_of_a_deleted_topic_are_not_missed():
    with Cluster(SimulatedKafka(1)) as cluster:
        cluster.start_workload(applications=["background-writer"], every_ms=1000, misbehaving=["stale transactions"])
        cluster.wait(8000)
        cluster.delete_topic(INPUT)
        cluster.create_topic(INPUT, 2)


def test_clients_accept_that_a_deleted_topic_of_the_workload_is_unknown():
    clients = ["stale transactions", "changing members", "competing members", "invalid requests"]
    with Cluster(SimulatedKafka(1)) as cluster:
        cluster.start_workload(applications=["background-writer"], every_ms=1000, misbehaving=clients)
        cluster.wait(500)
        cluster.delete_topic(INPUT)
        cluster.wait(size(3000, 20_000))
        cluster.create_topic(INPUT, 2)


def test_each_client_belongs_to_a_subsystem():
    assert {name for subsystem in SUBSYSTEMS.values() for name in subsystem.misbehaving} == CLIENTS.keys()


def test_share_member_whose_epoch_is_not_checked_is_found(monkeypatch):
    def without_the_epoch(heartbeats, group, member_id, epoch, check=ShareHeartbeats._check_member):
        check(heartbeats, group, member_id, epoch if member_id not in group.members else 0)

    monkeypatch.setattr(ShareHeartbeats, "_check_member", without_the_epoch)
    with pytest.raises(AssertionError, match=r"must get FENCED_MEMBER_EPOCH|the epoch of member-\d goes back"):
        misbehave(["share members"], 60_000)


def test_wrong_error_for_a_list_of_replicas_is_found_without_the_inner_checks_and_replayed(monkeypatch, tmp_path):
    def with_another_error(*arguments, check=creation.check_replicas):
        return check(*arguments) and creation.Refusal(ErrorCode.INVALID_REQUEST, "")

    monkeypatch.setattr(creation, "check_replicas", with_another_error)
    with pytest.raises(AssertionError, match=r"wrong-response: .* must be INVALID_REPLICA_ASSIGNMENT"):
        misbehave(["topics"], 20_000, check_invariants=False)
    (saved,) = tmp_path.glob("tautolog-simulation/*/stateful.json")
    assert "INVALID_REPLICA_ASSIGNMENT" in run_steps(plan.read(saved))[0].verdict.reason


def test_shrinking_removes_the_clients_that_a_failure_does_not_need():
    def failure(candidates):
        return next((steps for steps in candidates if steps and "topics" in steps[0]["arguments"]["misbehaving"]), None)

    step = {"call": "start_workload", "arguments": {"misbehaving": ["configs", "topics", "records"]}}
    assert remove_steps([step], failure, lambda _: 1) == [step | {"arguments": {"misbehaving": ["topics"]}}]


@pytest.mark.parametrize("given", ["topics", ["nobody"]])
def test_wrong_names_are_refused(given):
    with Cluster(SimulatedKafka(1)) as cluster, pytest.raises(ValueError, match="misbehaving"):
        cluster.start_workload(misbehaving=given)


@pytest.mark.parametrize(
    ("options", "advice"),
    [({"config": {"delete.topic.enable": "false"}}, "do not set delete.topic"), ({"fsync": "interval"}, "need fsync")],
)
def test_settings_with_which_a_right_broker_would_fail_are_refused(options, advice):
    with Cluster(SimulatedKafka(1, **options)) as cluster, pytest.raises(ValueError, match=advice):
        cluster.start_workload(misbehaving=["invalid requests"])


@pytest.mark.parametrize("subsystem", SUBSYSTEMS)
def test_settings_of_each_example_are_accepted(subsystem):
    stock = KafkaMachine(SimulatedKafka(1))._rule_options
    for seed in range(10):
        options = stock._replace(scenario=SubsystemScenario(f"misbehaving {subsystem}", seed))
        assert options.target_of_example().config.keys() <= ALLOWED_CONFIGS


@pytest.mark.parametrize("options", [{"config": {"group.max.size": 2}}, {"fsync": "interval"}])
def test_brokers_with_other_settings_get_no_misbehaving_examples(options):
    def draws_one(target, kinds=KafkaMachine.example_kinds):
        examples = KafkaMachine(target)._rule_options.examples(kinds, None, "classic")
        return find(examples, lambda name: "misbehaving" in str(name), settings=settings(database=None))

    assert draws_one(SimulatedKafka())
    with pytest.raises(NoSuchExample):
        draws_one(SimulatedKafka(**options))
    with pytest.raises(ValueError, match="no own config"):
        draws_one(SimulatedKafka(**options), ["misbehaving"])
