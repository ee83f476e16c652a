"""Translates the stored traces of release 0.1, whose models had other names for some actions and relations."""

from __future__ import annotations

from typing import Final

import attrs

from tautolog_modelcheck.conform.trace_file import Logged, Recording
from tautolog_spec.language import Model
from tautolog_spec.language.relations import Kind
from tautolog_spec.models import MODULES, load

_ACTIONS: Final = {
    "kip-320": "elect=elect_leader write=append raise_high_watermark=advance_high_watermark",
    "replication": "elect=elect_leader elect_uncleanly=elect_unclean_leader retire=remove_leader write=append "
    "learn_high_watermark=fetch_high_watermark become_follower_afresh=become_follower_with_empty_log "
    "keep_following=follow_without_truncation follow_diverging=follow_before_truncation commit=advance_high_watermark",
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
    "replication-consumer": "elect=elect_leader write=append become_follower_afresh=become_follower_with_empty_log "
    "refresh=refresh_metadata validate=validate_position validate_afresh=reset_position",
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
    "transactions-1": "begin=begin_transaction send=send_batch ask_to_commit=request_commit "
    "ask_to_abort=request_abort give_up=abort_on_timeout write_commit=write_commit_marker "
    "write_abort=write_abort_marker finish_commit=confirm_commit_marker finish_abort=confirm_abort_marker "
    "complete=complete_transaction glance=see_no_open_transaction read=read_committed",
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

_RELATIONS: Final = {
    "replication-elr": "vouched=proposal_broker_epoch incarnation=broker_epoch lapsed=lost_since",
    "replication-consumer": "knows=metadata_epoch under=read_in repeated=reset_before",
    "quorum": "gave_up=lost_contact stood=was_candidate candidacy=vote_request empty_candidacy=empty_vote_request",
    "quorum-voters": "among=is_voter names=voter_change",
    "idempotence": "answered=acknowledged",
    "transactions": "speaks_2=uses_version_2 granted=client_epoch of=producer_of runs_in=epoch_of "
    "asks_commit=end_txn_commit asks_abort=end_txn_abort told_commit=answered_commit told_abort=answered_abort "
    "glanced=saw_no_open_transaction",
    "transactions-1": "speaks_2=uses_version_2 granted=client_epoch of=producer_of runs_in=epoch_of "
    "asks_commit=end_txn_commit asks_abort=end_txn_abort told_commit=answered_commit told_abort=answered_abort "
    "glanced=saw_no_open_transaction",
    "groups": "claims=listed newcomer=new_member named=in_generation settled=membership_stable asked=commit_request "
    "reached=once_committed",
    "groups-848": "since=given_in occupied=in_use settled=membership_stable told=response_partitions "
    "told_epoch=response_epoch asked=commit_request reached=once_committed",
    "share": "settling=being_written gone=deleted told=confirmed stale=accepted_from_former_holder "
    "passed=was_below_start",
    "delivery": "working=running passed=below_position works=processes done=finished used=used_number "
    "dead=dead_letter twice=applied_twice late=late_effect overtook=out_of_order",
}
"""Model -> its renamed relations."""


def with_new_names(recording: Recording, model: Model) -> Recording:
    """The same events with today's names, if the model is one of Tautolog's or a variant of one."""
    if not _is_shipped(model):
        return recording
    actions = _renamed(_ACTIONS.get(model.name, ""), {action.name for action in model.actions})
    relations = _renamed(_RELATIONS.get(model.name, ""), {relation.name for relation in model.relations})

    def translated(event: Logged) -> Logged:
        if not event.chosen and not event.seen and actions.keys().isdisjoint(event.actions):
            return event
        return attrs.evolve(
            event,
            actions=tuple(actions.get(name, name) for name in event.actions),
            chosen={relations.get(name, name): rows for name, rows in event.chosen.items()},
            seen=tuple(attrs.evolve(one, relation=relations.get(one.relation, one.relation)) for one in event.seen),
        )

    return attrs.evolve(recording, events=tuple(map(translated, recording.events)))


def _is_shipped(model: Model) -> bool:
    """A user's model may have the name of a shipped one, such as `delivery`, but not all its relations too."""
    if model.name not in MODULES:
        return False
    names = {relation.name for relation in model.relations}
    return all(relation.name in names for relation in load(model.name).relations if relation.kind is Kind.STATE)


def _renamed(pairs: str, own_names: set[str]) -> dict[str, str]:
    """Old name -> today's name. A variant of the model may have added a part with an old name, which stays as it is."""
    renamed = dict(pair.split("=") for pair in pairs.split())
    return {old: new for old, new in renamed.items() if old not in own_names}
