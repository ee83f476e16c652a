"""The models of transactions: each guarantee of each protocol version is proved or has a shortest trace."""

import attrs
import pytest
import z3

from support.sizes import size
from tautolog_modelcheck.explore.liveness import check_liveness
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.obligations import Prover, obligations
from tautolog_spec.language.lint import cycles
from tautolog_spec.models import load

pytestmark = pytest.mark.slow

VERSION_1 = ("KIP_890_EPOCH_BUMP", "KIP_890_VERIFICATION")
VERIFIED_1 = ("KIP_890_EPOCH_BUMP",)
BOUNDS = {"Producer": 1, "Transaction": 2, "Partition": 1, "Epoch": 3, "Offset": 2}
TWO_PARTITIONS = {**BOUNDS, "Partition": 2, "Offset": 1}

HOLDS = 0
TABLE = [
    ("no_hanging_transaction", BOUNDS, 7, HOLDS),
    ("no_aborted_read", BOUNDS, 13, 13),
    ("committed_is_whole", BOUNDS, 14, 14),
    ("one_outcome", TWO_PARTITIONS, 18, 18),
    ("zombie_is_fenced", BOUNDS, HOLDS, HOLDS),
    ("stable_is_decided", BOUNDS, HOLDS, HOLDS),
    ("decided_once", BOUNDS, HOLDS, HOLDS),
]
"""The guarantees of version 2, and the steps after which version 1 violates them, without and with verification."""


def steps_to_violation(without, guarantee, bounds):
    broken = load("transactions").without(*without)
    checked = tuple(one for one in broken.invariants if one.name == guarantee)
    found = explore(attrs.evolve(broken, invariants=checked, reachable=()), bounds)
    assert found.verdict in {"holds", "violated"}
    return len(found.trace or ())


def test_the_table_has_every_guarantee():
    guarantees = [one.name for one in load("transactions").invariants if one.is_safety]
    assert [name for name, *_ in TABLE] == guarantees


@pytest.mark.parametrize(
    ("guarantee", "bounds", "plain", "verified"),
    [pytest.param(*row, id=row[0]) for row in TABLE if row[1] is BOUNDS or size(False, True)],
)
def test_version_1_violates_some_guarantees(guarantee, bounds, plain, verified):
    assert steps_to_violation(VERSION_1, guarantee, bounds) == plain
    assert steps_to_violation(VERIFIED_1, guarantee, bounds) == verified


def test_the_other_guarantees_of_version_1_are_proved():
    kept = [name for name, _, _, verified in TABLE if verified == HOLDS]
    assert [one.name for one in load("transactions-1").invariants if one.is_safety] == kept


def test_a_hanging_transaction_never_ends():
    """Liveness is violated one step after safety: the coordinator has completed the transaction and does nothing more."""
    broken = load("transactions-1").without("KIP_890_VERIFICATION")
    guarantee = next(one for one in broken.liveness if one.name == "no_transaction_hangs")
    found = check_liveness(broken, {**BOUNDS, "Transaction": 1, "Epoch": 2, "Offset": 1}, guarantee)
    assert (found.verdict, len(found.lasso.path), len(found.lasso.cycle)) == ("violated", 8, 0)
    assert [event.action for event, _ in found.lasso.path.steps][-2:] == ["append", "complete_transaction"]


def test_version_2_needs_verification_too():
    """A partition can forget the epoch of a producer. Then only the coordinator knows that a batch is late."""
    broken = load("transactions").without("KIP_890_VERIFICATION")
    found = explore(broken, BOUNDS)
    assert (found.violated, len(found.trace)) == ("no_hanging_transaction", 7)
    assert [event.action for event, _ in found.trace.steps][-2:] == ["expire_producer_state", "append"]
    remembers = attrs.evolve(
        broken, actions=tuple(one for one in broken.actions if one.name != "expire_producer_state")
    )
    assert explore(remembers, BOUNDS, strict=False).verdict == "holds"


def test_every_consecution_obligation_is_decidable():
    """Only the definition of the first epoch, in the initial state, is part of a cycle."""
    for name in ("idempotence", "transactions", "transactions-1"):
        assert all(edge.where.startswith("initial state of ") for edge in cycles(load(name)))


@pytest.mark.parametrize(
    ("invariant", "then"),
    [
        ("one_in_an_epoch", "consecution add_partition one_active_transaction"),
        ("one_active_transaction", "consecution append open_is_known"),
        ("later_marker_is_present", "consecution write_commit_marker no_aborted_read"),
        ("marker_seen_nothing_verified", "consecution confirm_commit_marker verified_is_added"),
    ],
)
def test_the_proof_needs_the_invariants_in_the_description(invariant, then):
    """Without the auxiliary invariant another obligation fails."""
    model = load("transactions")
    less = attrs.evolve(model, invariants=tuple(one for one in model.invariants if one.name != invariant))
    obligation = next(one for one in obligations(less) if str(one) == then)
    assert Prover(model).check(obligation).answer == "unsat"
    assert Prover(less).solver(obligation).check() == z3.sat
