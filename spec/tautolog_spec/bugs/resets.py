"""Bugs of a worker that remembers ids while its group is reset."""

from __future__ import annotations

from tautolog_spec.bugs.bug import Bug
from tautolog_spec.fixes import Fix

ONE_RECORD = {"Message": 1, "Record": 1, "Pass": 2}
TWO_RECORDS = {"Message": 1, "Record": 2, "Pass": 2}

BUGS: tuple[Bug, ...] = (
    Bug(
        fix=Fix.RESET_VOIDS_IDS,
        title="After a reset, the worker skips the records that another worker has sent",
        description="Each record has an automatic id, which the receiver remembers. An operator deletes the results, "
        "and resets the group. The worker knows all ids, skips all records, and commits them.",
        reported="Tautolog, release 0.13",
        model="delivery-resets",
        guarantee="none_left_out",
        bounds=ONE_RECORD,
        steps=4,
        obligation="consecution reset none_left_out",
    ),
    Bug(
        fix=Fix.RESET_GIVES_IDS,
        title="A message has its effect in a rebuild, and again as a redriven dead letter",
        description="A record without an id becomes a dead letter. After a reset it has its effect, which leaves no id "
        "in the store. So its redriven copy has the effect, too.",
        reported="Tautolog, release 0.13",
        model="delivery-resets",
        guarantee="effect_once",
        bounds=TWO_RECORDS,
        steps=7,
        obligation="consecution reset without_id_is_alone",
    ),
    Bug(
        fix=Fix.RESET_PASS_IN_LETTER,
        title="A message that fails in a rebuild cannot be redriven",
        description="A message has had its effect, and becomes a dead letter after a reset. The worker skips its "
        "redriven copy, because it knows the id from the effect that the operator has undone.",
        reported="Tautolog, release 0.13",
        model="delivery-resets",
        guarantee="none_left_out",
        bounds=ONE_RECORD,
        steps=5,
        obligation="consecution fail none_left_out",
    ),
    Bug(
        fix=Fix.RESET_KEEPS_COPIES_SKIPPED,
        title="A reset to an offset between two copies doubles the effect",
        description="The first copy of a message has its effect, and the second is skipped. A reset takes back only "
        "the second, and lets no earlier id count for it. So it runs, although the effect of the first has stayed.",
        reported="Tautolog, a draft of release 0.14",
        model="delivery-resets",
        guarantee="effect_once",
        bounds=TWO_RECORDS,
        steps=7,
        obligation="consecution reset effect_counts_for_records",
    ),
)
