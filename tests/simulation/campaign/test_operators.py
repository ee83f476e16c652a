"""Each operator of `swarm` accepts a correct broker, and notices a handler that does the wrong thing."""

import pytest

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm.features import Feature, draw_mix
from tautolog.campaign.swarm.operators import choice
from tautolog.campaign.swarm.operators.operator import Asker
from tautolog.core.api import describe_client_quotas, describe_log_dirs, produce, update_features
from tautolog.core.broker import Broker
from tautolog.core.controller import config_changes, creation
from tautolog.core.controller.controller import Controller
from tautolog.core.groups.exclusive_steps import ExclusiveSteps
from tautolog.core.groups.offsets import Offsets
from tautolog.core.groups.share.offsets import ShareOffsets
from tautolog.core.metadata.acls import EVERYTHING
from tautolog.core.partition.results import Appended
from tautolog.core.permissions.authorizer import Authorizer
from tautolog.core.quotas import Quotas
from tautolog.core.replication import membership
from tautolog.invariants import loading, steps
from tautolog.protocol import scram
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.link import Failure
from tautolog.sim.guarantees import Guarantee

pytestmark = pytest.mark.slow

KINDS = {kind.name: kind for kind, *_ in choice.KINDS}


def run(monkeypatch, names, seed=1, *features, rounds=30):
    monkeypatch.setattr(choice, "KINDS", [(KINDS[name], Feature.ADMIN, 1_000_000, rounds) for name in names])
    mix = draw_mix(Seeded(seed), features=[Feature.ADMIN, *features], brokers=1, seconds=2)
    clients = [f"operator-{name}" for name in names]
    return make_run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix, plan=[], clients=clients).execute()


def test_all_operators_accept_a_correct_broker_and_repeat_their_run(monkeypatch):
    first, second = (run(monkeypatch, KINDS, 1, Feature.LOGINS, Feature.QUOTAS, rounds=8) for _ in range(2))
    assert not first.outcome, first.verdict.reason
    assert b"denied principal=User:guest" in first.history
    assert first.digest == second.digest


@pytest.mark.parametrize("name", ["topics", "offsets"])
def test_an_operator_knows_that_a_topic_stays_if_its_deletion_was_not_sent(monkeypatch, name):
    ask, unsent = Asker.ask, []

    def never_deletes_a_topic(operator, broker, body, *versions, **options):
        if isinstance(body, DeleteTopicsRequest):
            unsent.append(body)
            return Failure("closed", sent=False)
        return (yield from ask(operator, broker, body, *versions, **options))

    monkeypatch.setattr(Asker, "ask", never_deletes_a_topic)
    result = run(monkeypatch, [name])
    assert unsent
    assert not result.outcome, result.verdict.reason


def test_an_operator_knows_that_a_failed_deletion_of_a_group_may_be_half_done(monkeypatch):
    remove, halved = Offsets.remove, []

    def stops_halfway(offsets, group_id, choose, only=None):
        if choose.__name__ != "all_of_them" or len(offsets._groups[group_id].offsets.get(group_id, ())) < 2:
            return (yield from remove(offsets, group_id, choose, only))
        halved.append(group_id)
        yield from remove(offsets, group_id, lambda _, positions: positions[:1])
        return ErrorCode.COORDINATOR_NOT_AVAILABLE

    monkeypatch.setattr(Offsets, "remove", stops_halfway)
    result = run(monkeypatch, ["offsets"], rounds=80)
    assert halved
    assert not result.outcome, result.verdict.reason


def writes_what_it_should_validate(original):
    return lambda *arguments, **_options: original(*arguments, validate_only=False)


def never_deletes(original):
    return lambda known, now, changes: original(known, now, [one for one in changes if one.operation != 1])


def mixes_up_errors(original):
    """A batch that is refused gets the answer of one that is too large."""
    return lambda index, appended: original(
        index, Appended(ErrorCode.MESSAGE_TOO_LARGE) if appended.error else appended
    )


def always_commits(original):
    return lambda *arguments, committed: original(*arguments, committed=True)


def forgets_a_topic(original):
    def answer(*fields):
        described = original(*fields)
        del described.topics[-1:]
        return described

    return answer


def takes_any_proof(original):
    """The keys of a user stay valid after they were replaced or deleted."""
    first = {}
    return lambda own, message, find, nonce: original(
        own,
        message,
        lambda name: first.get((own, name)) or first.__setitem__((own, name), find(name)) or find(name),
        nonce,
    )


def returns(value):
    return lambda _original: lambda *_arguments, **_options: value


CHANGES, DESCRIPTIONS, PERMISSIONS = Guarantee.ADMIN_CHANGES, Guarantee.DESCRIPTIONS, Guarantee.PERMISSIONS
BUGS = [
    ("topics", Controller, "create_topics", writes_what_it_should_validate, CHANGES),
    ("configs", config_changes, "_outcome", never_deletes, CHANGES),
    ("features", update_features, "_direction", returns(None), CHANGES),
    ("records", produce, "_answer", mixes_up_errors, CHANGES),
    ("offsets", Offsets, "delete", returns(ErrorCode.NONE), CHANGES),
    ("share-offsets", ShareOffsets, "delete", lambda _: lambda _own, _group, _topics, then: then({}), CHANGES),
    ("members", ExclusiveSteps, "_leave", returns(None), DESCRIPTIONS),
    ("own-transactions", Offsets, "end_transaction", always_commits, Guarantee.ATOMIC_TRANSACTIONS),
    ("inspection", describe_log_dirs, "DescribeLogDirsResult", forgets_a_topic, DESCRIPTIONS),
    ("mistakes", config_changes, "_resource_problem", returns(None), CHANGES),
    ("stragglers", membership, "refusal", returns(ErrorCode.NONE), Guarantee.FENCED_BROKER),
    ("acls", Authorizer, "operations", returns(EVERYTHING), PERMISSIONS),
    ("users", scram.Mechanism, "server", takes_any_proof, PERMISSIONS),
    ("quotas", Quotas, "count", returns(0), DESCRIPTIONS),
]


@pytest.mark.parametrize(("name", "owner", "attribute", "bug", "guarantee"), BUGS, ids=[bug[0] for bug in BUGS])
def test_an_operator_finds_a_bug(monkeypatch, name, owner, attribute, bug, guarantee):
    # The checks inside the brokers would end the run before the operator sees the bug.
    monkeypatch.setattr(steps, "RULES", ())
    monkeypatch.setattr(loading, "checks", list)
    monkeypatch.setattr(owner, attribute, bug(getattr(owner, attribute)))
    features = [Feature.LOGINS] * (guarantee is PERMISSIONS)
    assert any(guarantee.encode() in run(monkeypatch, [name], seed, *features).history for seed in range(1, 12))


def test_rivals_find_a_controller_that_decides_from_committed_metadata(monkeypatch):
    def from_committed(controller, topic):
        image, chance = controller._metadata.image, controller.runtime.chance
        return creation.topic_records(image, controller.config, topic, chance.uuid(), chance)

    monkeypatch.setattr(Controller, "_topic_records", from_committed)
    histories = (run(monkeypatch, ["rival-1", "rival-2"], seed).history for seed in range(1, 12))
    assert any(b"creates topic contested twice" in history for history in histories)


def test_the_audit_finds_a_quota_that_a_restart_has_lost(monkeypatch):
    """Only the audit reads after the restart."""
    start, matches, starts = Broker.start, describe_client_quotas._matches, []

    def counted(broker, now):
        starts.append(now)
        start(broker, now)

    monkeypatch.setattr(Broker, "start", counted)
    monkeypatch.setattr(describe_client_quotas, "_matches", lambda *given: len(starts) == 1 and matches(*given))

    def history(seed):
        starts.clear()
        return run(monkeypatch, ["quotas"], seed, rounds=6).history

    assert any(b"quotas-0 is {}, but must be {'" in history(seed) for seed in range(1, 12))
