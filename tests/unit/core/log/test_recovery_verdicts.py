"""The decisions of a recovery, with one named situation in each row."""

import pytest

from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.recovery import verdicts
from tautolog.core.log.recovery.corrupt.headers import epoch_fits
from tautolog.core.log.recovery.corrupt.salvage import IntactRange, OffsetGap, decide
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.restored.file_ends import FileEnd
from tautolog.core.log.recovery.restored.listing import classify
from tautolog.core.log.recovery.verdicts import BatchVerdict, HeadVerdict, SnapshotUse

POWER_CUT = LogFacts(start_offset=10, recovery_point=20, synced_end=30, committed_end=30)
CRASH = POWER_CUT._replace(no_power_cut=True)
NOT_RESTORABLE = POWER_CUT._replace(restorable=False)
NO_MANIFEST = POWER_CUT._replace(synced_end=0, committed_end=0)
DELETED_TO_25 = POWER_CUT._replace(start_offset=25)
TWO_GAPS = OffsetGap(22, 24, missing=True), OffsetGap(26, 28, missing=True)


def situations(columns, **rows):
    return pytest.mark.parametrize(columns, list(rows.values()), ids=list(rows))


@situations(
    "facts, offset, verdict",
    last_synced_batch_after_a_power_cut=(POWER_CUT, 29, BatchVerdict.CORRUPT),
    last_synced_batch_after_a_crash=(CRASH, 29, BatchVerdict.CORRUPT),
    first_unsynced_batch_after_a_power_cut=(POWER_CUT, 30, BatchVerdict.TORN),
    first_unsynced_batch_after_a_crash=(CRASH, 30, BatchVerdict.CORRUPT_IF_FULL_LENGTH),
    nothing_proves_the_sync=(NO_MANIFEST, 29, BatchVerdict.TORN),
)
def test_invalid_batch(facts, offset, verdict):
    assert verdicts.invalid_batch(facts, offset) is verdict


@situations(
    "facts, offset, explains",
    hole_in_unsynced_data=(POWER_CUT, 30, True),
    hole_in_synced_data=(POWER_CUT, 29, False),
    hole_below_the_recovery_point=(NO_MANIFEST, 19, False),
    power_has_not_failed=(CRASH, 30, False),
    recovery_point_is_unknown=(POWER_CUT._replace(lost_checkpoint=True), 30, False),
)
def test_power_cut_explains(facts, offset, explains):
    assert verdicts.power_cut_explains(facts, offset) is explains


@situations(
    "facts, bases, verdict",
    no_segment=(POWER_CUT, [], HeadVerdict.KEEP),
    first_segment_begins_at_the_start=(POWER_CUT, [10, 20], HeadVerdict.KEEP),
    start_is_inside_the_first_segment=(POWER_CUT, [5, 20], HeadVerdict.KEEP),
    durable_segment_is_lost_for_good=(NOT_RESTORABLE, [20], HeadVerdict.ADVANCE_START),
    gap_reaches_into_the_tail=(NOT_RESTORABLE, [21], HeadVerdict.DISCARD_ALL),
    restorable_log_never_starts_later=(POWER_CUT, [20], HeadVerdict.DISCARD_ALL),
)
def test_head(facts, bases, verdict):
    assert verdicts.head(facts, bases) is verdict


@situations(
    "facts, checkpoint, bases, first",
    scan_begins_after_the_start=(CRASH, Checkpoint(segment=15, segments=(5, 15)), [0, 5, 15], 5),
    scan_begins_below_the_start=(DELETED_TO_25, Checkpoint(segment=15), [0, 15, 22], 15),
    segment_of_the_scan_is_gone=(DELETED_TO_25, Checkpoint(segment=12), [0, 15, 22], 22),
    listed_segment_is_missing=(CRASH, Checkpoint(segment=15, segments=(5, 15)), [0, 15], 5),
    new_segment_has_no_file=(CRASH, Checkpoint(segment=10), [0, 5, 12], 10),
    checkpoint_has_no_list=(CRASH, Checkpoint(segment=11), [0, 5], 5),
    no_checkpoint=(CRASH._replace(has_checkpoint=False), Checkpoint(), [0, 5, 15], 5),
)
def test_first_needed_segment(facts, checkpoint, bases, first):
    assert verdicts.first_needed_segment(facts, checkpoint, bases) == first


EMPTY = Checkpoint(start_offset=10, segment=10, segments=(0, 5))


@situations(
    "checkpoint, bases, discarded, absent",
    log_has_restarted=(EMPTY._replace(cleaned_to=10), [5], (0, 5), None),
    lost_segment_is_back=(EMPTY, [5, 7, 12], (), 5),
    only_another_segment_is_back=(EMPTY, [0, 12], (), None),
    log_has_begun_a_new_segment=(EMPTY, [5, 10], (), None),
    new_segment_is_listed=(EMPTY._replace(segments=(10,), position=70), [5], (), None),
    retention_has_deleted_all_records=(EMPTY._replace(segments=(5, 10), cleaned_to=10), [5], (), None),
    release_0_9_has_dropped_the_name=(EMPTY._replace(segments=()), [0, 5, 12], (), 5),
)
def test_segments_of_an_empty_log(checkpoint, bases, discarded, absent):
    assert (checkpoint.discarded_segments, checkpoint.absent_segment(bases)) == (discarded, absent)


@situations(
    "facts, offset",
    records_may_be_restored=(POWER_CUT, 10),
    records_are_lost_for_good=(NOT_RESTORABLE, 20),
    records_were_deleted=(DELETED_TO_25._replace(restorable=False), 25),
)
def test_start_of_empty_log(facts, offset):
    assert verdicts.start_of_empty_log(facts) == offset


@situations(
    "facts, end_offset, set_aside_to, lost_checkpointed, lost_committed",
    log_reaches_the_synced_end=(POWER_CUT, 30, 0, False, False),
    log_reaches_only_the_recovery_point=(POWER_CUT, 20, 0, False, True),
    log_ends_below_the_recovery_point=(POWER_CUT, 19, 0, True, True),
    checkpointed_records_were_deleted=(DELETED_TO_25, 19, 0, False, True),
    missing_records_are_set_aside=(POWER_CUT, 25, 30, False, False),
    this_process_had_committed_more=(CRASH._replace(committed_end=31), 30, 0, False, True),
    nobody_can_restore_them=(NOT_RESTORABLE, 19, 0, False, False),
)
def test_losses(facts, end_offset, set_aside_to, lost_checkpointed, lost_committed):
    assert verdicts.lost_checkpointed_records(facts, end_offset) is lost_checkpointed
    assert verdicts.lost_committed_records(facts, end_offset, set_aside_to) is lost_committed


@situations(
    "previous, epoch, following, fits",
    same_as_both_neighbours=(3, 3, 3, True),
    first_batch_of_a_new_leader=(3, 4, 4, True),
    last_batch_keeps_the_epoch=(3, 3, None, True),
    between_its_neighbours=(3, 4, 5, True),
    above_the_next_batch=(3, 4, 3, False),
    below_the_previous_batch=(3, 2, 3, False),
    two_batches_outvote_the_previous_one=(3, 2, 2, True),
    next_batch_is_the_corrupt_one=(3, 4, 1, True),
    last_batch_goes_back=(3, 2, None, False),
    last_batch_is_ahead_of_old_metadata=(3, 132, None, True),
    last_batch_is_too_far_ahead=(3, 133, None, False),
    whole_log_is_far_ahead_of_the_metadata=(500, 501, None, True),
)
def test_epoch_fits(previous, epoch, following, fits):
    assert epoch_fits(epoch, previous, following, known_epoch=5) is fits


@situations(
    "facts, offset, intact, offsets, acknowledged, lost_end",
    power_cut_has_torn_the_tail=(POWER_CUT, 30, IntactRange(30, 40), (30, 40), False, None),
    bit_rot_after_a_crash=(CRASH, 30, IntactRange(30, 40), (30, 40), True, 0),
    nobody_can_restore_them=(NOT_RESTORABLE, 25, IntactRange(25, 40), (25, 40), True, None),
    intact_batch_is_only_a_value=(CRASH, 25, IntactRange(10, 12), (10, 26), True, 0),
    synced_batch_is_corrupt=(CRASH, 25, IntactRange(25, 40, (OffsetGap(25, 28, False),)), (25, 40), True, 0),
    synced_file_is_too_short=(CRASH, 25, IntactRange(25, 40, (OffsetGap(25, 35, True),)), (35, 40), True, 30),
    two_files_are_missing=(CRASH, 21, IntactRange(21, 40, TWO_GAPS), (21, 40), True, 28),
    unsynced_file_is_missing=(CRASH, 25, IntactRange(25, 40, (OffsetGap(30, 35, True),)), (25, 40), True, 0),
)
def test_salvage(facts, offset, intact, offsets, acknowledged, lost_end):
    plan = decide(facts, offset, intact, "", is_corrupt=verdicts.invalid_batch(facts, offset) is not BatchVerdict.TORN)
    assert (plan.first_offset, plan.end_offset) == offsets
    assert (plan.reason.acknowledged, plan.lost_end) == (acknowledged, lost_end)


@situations(
    "state, previous, foreign, missing",
    ordinary_segment=("listed present", None, False, False),
    old_file_beside_the_merged_one=("present", FileEnd(30, True), True, False),
    old_file_without_the_merged_one=("present", FileEnd(20, True), True, True),
    deleted_file=("listed", FileEnd(20, True), False, True),
    merged_into_the_previous_file=("listed", FileEnd(30, True), False, False),
    deleted_after_a_corrupt_file=("listed", FileEnd(15, False), False, True),
    perhaps_merged_into_a_corrupt_file=("listed announced", FileEnd(15, False), False, False),
    swap_has_not_begun=("listed announced present", FileEnd(20, True), False, False),
    swap_has_left_the_file=("announced present", FileEnd(30, True), True, False),
)
def test_segment_at_offset_20(state, previous, foreign, missing):
    flags = {flag: flag in state for flag in ("listed", "announced", "present")}
    assert classify(20, previous, **flags) == (foreign, missing)


REPLAY, DELETED, BEFORE_LOSS = SnapshotUse
AT_20 = Checkpoint(recovery_point=25, snapshot=20)
NO_PRODUCERS = Checkpoint(recovery_point=20, snapshot=-1)


@situations(
    "use, checkpoint, first_offset, end_offset, chosen",
    replay_prefers_the_newest=(REPLAY, Checkpoint(), 0, 30, [30, 20, 10]),
    replay_cannot_take_batches_out=(REPLAY, Checkpoint(), 0, 29, [20, 10]),
    replay_may_begin_at_the_first_batch=(REPLAY, Checkpoint(), 20, 30, [30, 20]),
    replay_cannot_skip_deleted_batches=(REPLAY, Checkpoint(), 21, 29, []),
    no_producer_has_changed_up_to_the_recovery_point=(REPLAY, AT_20, 25, 29, [20]),
    producers_may_have_changed_after_it=(REPLAY, AT_20, 26, 29, []),
    that_holds_only_for_the_named_snapshot=(REPLAY, AT_20, 15, 19, []),
    replay_ignores_snapshots_of_truncated_records=(REPLAY, NO_PRODUCERS, 0, 30, [30]),
    deleted_producers_come_from_the_next_snapshot=(DELETED, Checkpoint(), 20, 0, [20, 30]),
    earlier_snapshot_lacks_deleted_batches=(DELETED, AT_20, 21, 0, [30]),
    nothing_is_deleted=(DELETED, Checkpoint(), 0, 0, []),
    deleted_producers_were_truncated=(DELETED, NO_PRODUCERS, 5, 0, [30]),
    newest_snapshot_is_from_before_the_loss=(BEFORE_LOSS, Checkpoint(), 11, 0, [30, 20]),
    nothing_was_deleted_before_the_loss=(BEFORE_LOSS, Checkpoint(), 0, 0, []),
)
def test_choice_among_the_snapshots_at_10_20_and_30(use, checkpoint, first_offset, end_offset, chosen):
    assert verdicts.choose_snapshots(use, [10, 20, 30], checkpoint, first_offset, end_offset) == chosen
