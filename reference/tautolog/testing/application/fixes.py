"""Says in one sentence how the usual bugs are fixed. A history shows no code, so each sentence names only the usual fix."""

from __future__ import annotations

from typing import Final

from tautolog.local.programs.faults import Fault

_FIX: Final = "Usual fix: "
HANG: Final = (
    f"{_FIX}exit the process when its consumer fails, so that it is started again, "
    "or reconnect and resume each partition."
)
DEAD_LETTERS: Final = f"{_FIX}after an error, roll back the transaction, and replace a broken connection or producer."
REFUSED_COMMIT: Final = (
    f"{_FIX}after a refused commit, poll again instead of retrying it, so that the consumer rejoins its group."
)
BLOCKED: Final = f"{_FIX}move the consumer past each record that is processed or already stored, and write a dead letter for one that always fails."
DUPLICATE: Final = (
    f"{_FIX}store the id of each record in one transaction with its result, and skip the ids that are stored."
)
EARLY_COMMIT: Final = (
    f"{_FIX}commit an offset only after the results of all records before it are stored, "
    "and turn auto-commit off if it comes earlier."
)
EARLY_MARK: Final = f"{_FIX}mark a record as done only in the transaction that stores its result, and never before."
_DUAL_WRITE: Final = (
    f"{_FIX}store the event in one transaction with the row, and let a relay send it to Kafka (an outbox)."
)
_OF_FAULTS: Final = {
    "refuse_produce": "check the result of each produce, and retry or exit instead of committing after an error.",
    "reject_produce": "check the result of each produce, and retry or exit instead of committing after an error.",
    "restart_broker": "produce with acks=all, and retry or exit instead of committing after an error.",
    "abort_transaction": "after an aborted transaction, seek back to the committed offsets.",
    "fail_commit": "after a failed commit, keep the work that is not yet stored, or seek back to the committed offsets.",
    "reset": "after an error of {dependency}, retry or exit instead of going on to the next record.",
    "fail_request": "check each response of {dependency}, and retry or exit instead of going on after an error.",
    "outage": "retry until {dependency} is back, or exit, or write a dead letter, but never drop a record after a few tries.",
    "stop": "after SIGTERM, commit only the offsets of the records that are done, and not all that were fetched.",
}
_OF_MOMENTS: Final = {
    "before_produce": "wait until Kafka has acknowledged the produced records before you commit.",
    "before_request": "wait for the response of {dependency} before you commit.",
}


def for_loss(fault: Fault) -> str:
    """Return the fix for a record that a fault has lost. A pause or a cut-off has no usual one."""
    if fault.dead_letters:
        return (
            f"{_FIX}commit only when Kafka has acknowledged the record in {fault.dead_letters}, "
            "and retry or exit if it has not."
        )
    if fault.is_pair:
        return (
            f"{_FIX}if {fault.party} is away at SIGTERM, at a checkpoint or at the start, do not commit, save or skip "
            "past the work that it has not acknowledged. Store accepted work on disk until it has."
        )
    if words := _OF_FAULTS.get("outage" if fault.lasts_s else fault.kind):
        return _FIX + words.format(dependency=fault.party)
    if fault.kind != "kill":
        return ""
    words = _OF_MOMENTS.get(fault.moment)
    return _FIX + words.format(dependency=fault.dependency) if words else EARLY_COMMIT


def for_lost_request(*, is_accepted: bool) -> str:
    """Return the fix for a request that lacks results."""
    if is_accepted:
        return f"{_FIX}accept a request only when its rows and its events are stored, or are in an outbox."
    return _DUAL_WRITE
