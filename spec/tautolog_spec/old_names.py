"""The names of the first release. Programs and traces that use them keep working; new code does not use them.

Importing `tautolog_spec` adds the old Python names. The tables translate the names in traces and in old keys of `--json`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import wraps
from operator import attrgetter
from typing import Any

from tautolog_spec import bugs, language

ACTIONS = {
    "kip-320": "elect=elect_leader write=append raise_high_watermark=advance_high_watermark",
    "replication": "elect=elect_leader elect_uncleanly=elect_unclean_leader retire=remove_leader write=append "
    "learn_high_watermark=fetch_high_watermark become_follower_afresh=become_follower_with_empty_log "
    "keep_following=follow_without_truncation follow_diverging=follow_before_truncation "
    "commit=advance_high_watermark",
    "replication-async": "elect=elect_leader accept=alter_partition learn_record=learn_partition_record "
    "propose_expansion=request_isr_expansion propose_shrinking=request_isr_shrink write=append "
    "learn_high_watermark=fetch_high_watermark become_follower_afresh=become_follower_with_empty_log "
    "commit=advance_high_watermark",
    "replication-elr": "elect=elect_leader elect_eligible=elect_leader_from_elr fence_member=fence_isr_member "
    "fence_other=fence_other_broker unfence=unfence_broker restart=restart_unclean "
    "restart_eligible=restart_unclean_from_elr accept=alter_partition learn_record=learn_partition_record "
    "propose_expansion=request_isr_expansion propose_shrinking=request_isr_shrink write=append "
    "learn_high_watermark=fetch_high_watermark become_follower_afresh=become_follower_with_empty_log "
    "commit=advance_high_watermark",
    "replication-consumer": "elect=elect_leader write=append become_follower_afresh=become_follower_with_empty_log refresh=refresh_metadata "
    "validate=validate_position validate_afresh=reset_position",
    "quorum": "pre_vote=grant_pre_vote become_empty_candidate=become_candidate_with_empty_log "
    "vote_with_empty_log=grant_vote_with_empty_log vote=grant_vote "
    "become_leader_by_old_votes=become_leader_with_old_votes write=append fetch_first=fetch_first_record "
    "commit=advance_high_watermark",
    "quorum-disks": "elect=elect_leader write=append commit=advance_high_watermark",
    "quorum-voters": "elect=elect_leader write=append commit=advance_high_watermark "
    "commit_as_removed=advance_high_watermark_as_removed",
    "idempotence": "answer=acknowledge number_anew=renumber_batch expire=delete_producer_state",
    "transactions": "begin=begin_transaction send=send_batch ask_to_commit=request_commit ask_to_abort=request_abort "
    "abort_nothing=abort_unknown_transaction give_up=abort_on_timeout write_commit=write_commit_marker "
    "write_abort=write_abort_marker finish_commit=confirm_commit_marker finish_abort=confirm_abort_marker "
    "complete=complete_transaction forget=expire_producer_state glance=see_no_open_transaction read=read_committed",
    "transactions-1": "begin=begin_transaction send=send_batch ask_to_commit=request_commit ask_to_abort=request_abort "
    "give_up=abort_on_timeout write_commit=write_commit_marker write_abort=write_abort_marker "
    "finish_commit=confirm_commit_marker finish_abort=confirm_abort_marker complete=complete_transaction "
    "glance=see_no_open_transaction read=read_committed",
    "groups": "write=append rejoin_eagerly=rejoin_eager rejoin=rejoin_cooperative expire=expire_session "
    "expel_late=expire_rebalance complete=complete_join take_over=replace_static_member "
    "ask_to_commit=send_offset_commit commit=commit_offset settle=stabilize_membership",
    "groups-848": "expire=expire_session resubscribe=change_subscription assign=compute_target_assignment "
    "ask_to_revoke=request_revocation advance=advance_member_epoch revoke=revoke_partition take=apply_assignment "
    "ask_to_commit=send_offset_commit commit=commit_offset settle=stabilize_membership",
    "share": "store=store_write fail=fail_write lose_answer=lose_write_response expire=expire_lock "
    "expire_late=fire_cancelled_timer end_session_uncounted=end_session_without_count save=write_state "
    "advance=advance_start_offset save_start=write_start_offset set_start=reset_start_offset",
    "delivery": "start=start_worker skip=skip_record begin=begin_attempt expire=expire_lease apply=apply_effect "
    "bury=write_dead_letter post=send_dead_letter land=deliver_dead_letter give_up=ignore_failure "
    "postpone=send_to_retry_topic finish=move_on commit=commit_offset commit_on_receipt=commit_received "
    "forget=expire_key",
}
"""Model -> its renamed actions, each as OLD=NEW."""

RELATIONS = {
    "replication-elr": "vouched=proposal_broker_epoch incarnation=broker_epoch lapsed=lost_since",
    "replication-consumer": "knows=metadata_epoch under=read_in repeated=reset_before",
    "quorum": "gave_up=lost_contact stood=was_candidate candidacy=vote_request empty_candidacy=empty_vote_request",
    "quorum-voters": "among=is_voter names=voter_change",
    "idempotence": "answered=acknowledged",
    "transactions": "speaks_2=uses_version_2 granted=client_epoch of=producer_of runs_in=epoch_of asks_commit=end_txn_commit "
    "asks_abort=end_txn_abort told_commit=answered_commit told_abort=answered_abort glanced=saw_no_open_transaction",
    "transactions-1": "speaks_2=uses_version_2 granted=client_epoch of=producer_of runs_in=epoch_of asks_commit=end_txn_commit "
    "asks_abort=end_txn_abort told_commit=answered_commit told_abort=answered_abort glanced=saw_no_open_transaction",
    "groups": "claims=listed newcomer=new_member named=in_generation settled=membership_stable asked=commit_request "
    "reached=once_committed",
    "groups-848": "since=given_in occupied=in_use settled=membership_stable told=response_partitions told_epoch=response_epoch "
    "asked=commit_request reached=once_committed",
    "share": "settling=being_written gone=deleted told=confirmed stale=accepted_from_former_holder passed=was_below_start",
    "delivery": "working=running passed=below_position works=processes done=finished used=used_number dead=dead_letter "
    "twice=applied_twice late=late_effect overtook=out_of_order",
}
"""Model -> its renamed relations."""

PROPERTIES = {
    "quorum": "gave_up_reached=lost_contact_reached gave_up_downward=lost_contact_downward "
    "stood_when_given_up=candidate_when_lost_contact stood_gave_up=candidate_lost_contact "
    "stood_reached=candidate_in_epoch candidacy_stood=vote_request_of_candidate "
    "empty_candidacy_stood=empty_vote_request_of_candidate",
    "idempotence": "answered_is_stored=acknowledged_is_stored unsure=given_up_is_stored",
    "transactions": "granted_reached=client_epoch_reached runs_in_granted=epoch_of_given begun_of=begun_has_producer "
    "asks_one_thing=one_end_txn told_what_was_asked=answer_matches_end_txn "
    "asks_when_stored=end_txn_commit_when_stored told_is_past=answered_is_past "
    "told_or_zombie=past_is_answered_or_fenced one_in_play=one_active_transaction "
    "open_as_told=open_ends_as_answered aborted_not_told=aborted_not_answered_commit "
    "nothing_hangs=no_transaction_hangs aborts_as_told=answers_abort",
    "transactions-1": "granted_reached=client_epoch_reached runs_in_granted=epoch_of_given begun_of=begun_has_producer "
    "asks_one_thing=one_end_txn told_what_was_asked=answer_matches_end_txn "
    "asks_when_stored=end_txn_commit_when_stored told_or_zombie=past_is_answered_or_fenced "
    "nothing_hangs=no_transaction_hangs aborts_as_told=answers_abort",
    "groups": "named_begun=in_generation_begun assigned_named=assigned_in_generation "
    "waiting_member_named=waiting_member_in_generation joined_claims=joined_listed",
    "groups-848": "told_up_to_target=response_up_to_target told_once=one_response_epoch told_member_epoch=response_member_epoch "
    "owner_told=owner_has_response told_given=response_given since_given=given_in_given one_since=one_given_in "
    "untaken_has_no_request=not_started_has_no_request",
    "share": "settling_is_released=being_written_is_released one_settles=one_being_written "
    "sent_settles=sent_is_being_written timed_out_settles=timed_out_is_being_written "
    "settling_has_timer=being_written_has_timer gone_downward=deleted_downward gone_below_start=deleted_below_start "
    "start_is_settled=start_is_written told_is_acknowledged=confirmed_is_acknowledged "
    "told_is_settled=confirmed_is_written everything_ends=every_record_is_finished gives_up=exhausts_deliveries "
    "half_told=stored_but_failed",
    "delivery": "passed_downward=position_downward attempt_of_working=attempt_of_running done_of_working=finished_of_running "
    "done_with_current=finished_with_current passed_with_outcome=below_position_with_outcome "
    "done_with_outcome=finished_with_outcome position_of_working=position_of_running died=dead_letter_committed",
}
"""Model -> its renamed invariants, liveness guarantees and reachable states."""


def new_names(table: Mapping[str, str], model: str) -> dict[str, str]:
    """Old name -> today's name, for one model of a table. No old name has another meaning today."""
    return dict(pair.split("=") for pair in table.get(model, "").split())


def old_name(table: Mapping[str, str], model: str, name: str) -> str:
    """The name that the first release had for this one."""
    return next((old for old, new in new_names(table, model).items() if new == name), name)


def _accepting(function: Callable[..., Any], renamed: Mapping[str, str]) -> Callable[..., Any]:
    @wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        old = {renamed[name]: keywords.pop(name) for name in renamed if name in keywords}
        return function(*arguments, **keywords, **old)

    vars(call)["old_keywords"] = renamed
    return call


def _rename(kind: Any, **renamed: str) -> None:
    """Give a class its old attributes, and its constructor the old keywords."""
    for old, new in renamed.items():
        setattr(kind, old, property(attrgetter(new)))
    kind.__init__ = _accepting(kind.__init__, {old: new for old, new in renamed.items() if new in kind.__slots__})


_rename(bugs.Bug, story="description", promise="guarantee")
_rename(language.Model, essay="description", sometimes="reachable", switches="fixes", promise="guarantee")
_rename(language.Action, switch="fix")
_rename(language.Update, switch="fix")
vars(bugs).update(MUSEUM=bugs.BUGS, bug=bugs.find_bug)
vars(language).update(
    {name: _accepting(getattr(language, name), {"switch": "fix"}) for name in ("when", "only_with", "only_without")},
    Sometimes=language.Reachable,
)
