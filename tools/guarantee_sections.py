"""The written parts of `docs/reference/guarantees.md`: the order of the guarantees, and what to say of each."""

from __future__ import annotations

from typing import NamedTuple


class Section(NamedTuple):
    """What the page says about one guarantee, besides the names and the sentences of the tools."""

    text: str = ""
    """The conditions of the guarantee and an example of a violation, where its sentence is not enough."""
    properties: tuple[str, ...] = ()
    """The properties of the formal models that cover it, each as `MODEL.PROPERTY`."""
    exceptions: str = ""
    """The known cases in which a correct broker or worker does not keep it."""


LATE_REQUEST = (
    "With version 1 of transactions, a delayed request can break this guarantee "
    "([KAFKA-17754](stateful-test.md#kafka-17754))."
)
POWER_CUT = "power-cuts.md#what-a-power-cut-can-still-do"
SKIPS_AFTER_POWER_CUT = f"With `--fsync interval`, a consumer can [skip new records after a power cut]({POWER_CUT})."
REUSED_OFFSETS = "If Kafka has lost records, a worker can [skip new ones](../explanation/workers.md#reused-offsets)."
STORE_FAILOVER = (
    "A failover of [Redis](../explanation/workers.md#redis-failovers) or [PostgreSQL](postgresql.md#failures) can lose "
    "the store's last writes."
)
RESTORED_EPOCHS = (
    "A restored cluster reuses leader epochs, unless you "
    "[run `recover --restored`](../how-to/replace-a-disk.md#restore)."
)

PARTS: dict[str, dict[str, Section]] = {
    "Records": {
        "lost-record": Section(
            "A record stays until retention, compaction or a deletion removes it. "
            "An application gives it a result or a dead letter. "
            "Violation: a send gets offset 7, but after a failover the partition ends at 7.",
            (
                "kip-320.strong_isr",
                "replication.leader_is_complete",
                "replication-async.leader_is_complete",
                "replication-elr.commits_survive",
                "replication-healing.copy_stays",
                "replication-disks.durable_stays",
                "journal.synced_survives",
                "replication-cleanup.no_record_is_lost",
                "remote-storage.committed_is_readable",
                "remote-claim.published_is_readable",
                "delivery.at_least_once",
                "delivery-resets.none_left_out",
            ),
            exceptions=(
                "All replicas that have the record can lose it, or [be offline while a replica that has lost it is "
                "elected](losses.md#too-few-copies). A broker can [remove the last "
                "copy](losses.md#when-the-last-copy-can-still-be-lost), for example because of a wrong clock. "
                f"{LATE_REQUEST} {REUSED_OFFSETS}"
            ),
        ),
        "early-acknowledgement": Section(
            "Safe means replicated to the in-sync replicas, and with the default `--fsync always` also synced. "
            "If `min.insync.replicas` is 1, the default below three replicas, the leader can be the only one. "
            "Violation: with `acks=all`, a leader responds before its in-sync follower has the record.",
            ("replication-elr.committed_to_min_isr", "idempotence.acknowledged_is_stored"),
        ),
        "silent-loss": Section(
            properties=("replication-healing.loss_is_known", "replication-disks.loss_is_reported"),
            exceptions=(
                "It may not know of a loss [if all replicas return with older "
                "copies](losses.md#losses-that-health-understates-or-misses), or if the loss [looks like "
                "normal operation](losses.md#when-the-last-copy-can-still-be-lost)."
            ),
        ),
        "skipped-record": Section(
            "Violation: a consumer gets offsets 3 and 5, although 4 has a record.",
            ("replication-consumer.nothing_skipped", "groups.at_least_once", "groups-848.at_least_once"),
            exceptions=(
                "A consumer that lags by more than `delete.retention.ms` can miss a tombstone. "
                f"{SKIPS_AFTER_POWER_CUT} {LATE_REQUEST}"
            ),
        ),
        "moved-record": Section(
            "Violation: the retry of an idempotent producer stores a duplicate.",
            (
                "replication.commits_agree",
                "replication-cleanup.replicas_agree",
                "journal.never_mixed",
                "idempotence.no_duplicate",
            ),
            exceptions=(
                "New records can get the offsets of [lost ones](#lost-record). If a producer gives up a batch and "
                "sends the next one again in a new epoch (KIP-360), its delayed first attempts can still be stored."
            ),
        ),
        "changed-record": Section(),
        "reordered-record": Section(properties=("idempotence.in_order", "idempotence.no_gap")),
        "forbidden-record": Section(
            "Only `read_committed` hides aborted and open transactions.",
            ("transactions.no_aborted_read", "transactions.stable_is_decided"),
            exceptions=f"[Deleted records can return](#undeleted-record). {LATE_REQUEST}",
        ),
        "wrong-offset": Section(
            "Violation: ListOffsets returns the end 9, and later 8.",
            ("replication.high_watermark_is_safe", "transactions.stable_is_decided"),
            exceptions=(
                "The end can go back after [a loss](#lost-record), and a former leader may report an old one. "
                f"{LATE_REQUEST}"
            ),
        ),
        "wrong-lookup": Section(exceptions="After a deletion of records, it may find nothing, as in Apache Kafka."),
        "wrong-epoch": Section(properties=("replication-cleanup.leader_knows_epochs",), exceptions=RESTORED_EPOCHS),
        "undeleted-record": Section(
            properties=("replication-cleanup.deletion_stays", "journal.removal_stays"),
            exceptions=(
                "The election of a replica that was absent [can undo "
                "it](../explanation/replication.md#the-start-of-a-log)."
            ),
        ),
    },
    "Transactions": {
        "torn-transaction": Section(
            "Violation: a transaction writes `a` and `b`, and consumers only ever get `b`.",
            (
                "transactions.one_outcome",
                "transactions.committed_is_whole",
                "transactions.zombie_is_fenced",
                "transactions-disks.committed_is_whole",
            ),
            exceptions=(
                "With version 1 of transactions, a delayed request can take effect in the producer's next "
                "transaction, and commit or abort a part of it ([KAFKA-17754](stateful-test.md#kafka-17754)). No "
                "broker can prevent that, and the model `transactions` proves atomicity only for version 2, which "
                "librdkafka and aiokafka lack. With `--fsync never`, a power cut can tear a transaction."
            ),
        ),
        "zombie-write": Section(
            "The models prove only that it cannot commit.",
            ("transactions.zombie_is_fenced", "transactions-1.zombie_is_fenced"),
        ),
        "unstable-offset": Section("The client must ask for stable offsets (KIP-447).", exceptions=LATE_REQUEST),
        "not-serializable": Section(
            "**Do not rely on this:** Kafka does not guarantee it, so the checkers allow these anomalies by default."
        ),
    },
    "Consumer groups and share groups": {
        "lost-commit": Section(
            "Violation: a group commits 5, and its next member starts at 3.",
            ("groups.offsets_never_go_back", "groups-848.offsets_never_go_back"),
            exceptions=(
                "A delayed commit can overwrite a newer one, as in Apache Kafka: a client gets no response to its "
                "commit of 3, commits 5 on a new connection, and then the first request arrives. The group reads "
                "some records again, but loses none. Without the default `--fsync always`, a power cut can "
                f"[lose a commit]({POWER_CUT}). After a loss of records, the coordinator "
                "[caps the offset](#commit-beyond-end). Offsets can expire. "
                f"{LATE_REQUEST}"
            ),
        ),
        "changed-commit": Section(),
        "commit-beyond-end": Section(
            "If a partition has lost records, the coordinator caps the offset where they began. "
            "Violation: a power cut shortens a partition to 3 records, but its group resumes at 5.",
            ("groups-disks.nothing_skipped",),
            exceptions=SKIPS_AFTER_POWER_CUT,
        ),
        "two-owners": Section(properties=("groups.one_owner_per_generation", "groups-848.one_owner")),
        "early-handover": Section(
            properties=("groups.one_owner", "groups-848.released_before_given"),
            exceptions=(
                "A member that was removed, or a static member that has missed a rebalance, may still process the "
                "partition. It [cannot commit](#zombie-commit)."
            ),
        ),
        "zombie-commit": Section(properties=("groups.no_zombie_commits", "groups-848.no_zombie_commits")),
        "fenced-member": Section(),
        "undelivered-record": Section(
            properties=("share.start_passes_finished", "share.every_record_is_finished"),
            exceptions=f"The broker gives up at the delivery limit. {SKIPS_AFTER_POWER_CUT}",
        ),
        "redelivered-record": Section(
            "A released record does return.",
            ("share.acknowledged_is_final", "share.one_holder", "share.within_delivery_limit"),
            exceptions=(
                "A former leader may still deliver an accepted record. Without the default `--fsync always`, "
                f"a power cut can [lose an acknowledgement]({POWER_CUT})."
            ),
        ),
    },
    "Applications and workers": {
        "not-exactly-once": Section(
            "A worker has one effect for each record only with [the right setting](../how-to/choose-a-guarantee.md).",
            ("delivery.effect_at_most_once", "delivery.dead_letter_xor_effect", "delivery-resets.effect_once"),
            exceptions=(
                f"{LATE_REQUEST} Tautolog's worker is safe from that flaw, but it remembers ids only for "
                f"[a limited time](handlers.md#ids). {REUSED_OFFSETS} {STORE_FAILOVER}"
            ),
        ),
        "excess-duplicates": Section(),
        "reordered-processing": Section(
            properties=("delivery.in_order",),
            exceptions=(
                "In a worker, later messages overtake a [delayed "
                "message](../how-to/delay-messages.md#what-you-can-rely-on) and a redriven dead letter."
            ),
        ),
        "changed-result": Section("Violation: a sum is 100 without faults, and 107 after a crash."),
        "broken-invariant": Section("Violation: after a crash, a query finds an order without its reservation."),
        "wrong-delay": Section("The worker's own clock measures the delay.", ("delay.never_early", "delay.never_lost")),
        "torn-outbox": Section(
            properties=(
                "delivery-outbox.sent_only_if_committed",
                "delivery-outbox.committed_is_not_lost",
                "delivery-outbox.in_order_of_commits",
            ),
            exceptions=(
                "A record [can arrive again](../how-to/send-from-a-worker.md#what-you-can-rely-on) after later ones, "
                f"and one that is sent without `transaction=` can outlive its row. {STORE_FAILOVER}"
            ),
        ),
    },
    "The cluster": {
        "two-leaders": Section(
            "It may still respond from stale state.",
            ("replication.one_leader_per_epoch", "quorum.one_leader_per_epoch"),
            exceptions=(
                "`recover` on several nodes [splits the "
                "cluster](../how-to/replace-a-disk.md#if-the-cluster-is-split), and controllers with empty disks can "
                "[bootstrap a second one](../how-to/replace-a-disk.md#a-cluster-bootstrapped-twice)."
            ),
        ),
        "needless-election": Section(properties=("quorum.followed_leader_stays",)),
        "lost-state": Section(
            "The models cover only the metadata log.",
            (
                "quorum.leader_is_complete",
                "quorum.state_machines_agree",
                "quorum-disks.leader_is_complete",
                "quorum-damage.leader_is_complete",
                "quorum-voters.leader_is_complete",
            ),
            exceptions=(
                "[Recovery from a lost majority](../how-to/replace-a-disk.md#recover-from-a-lost-majority) drops the "
                "changes that only the lost voters had."
            ),
        ),
        "reused-id": Section(exceptions=RESTORED_EPOCHS),
        "unfinished-move": Section(),
        "wrong-leader": Section(),
        "wrong-permission": Section(),
        "wrong-response": Section(),
    },
    "Progress": {
        "unconverged": Section(
            "Violation: a transaction stays open for ever.",
            ("transactions.no_transaction_hangs", "groups.converges", "groups-848.converges"),
            exceptions=(
                "A partition that has lost records [can wait for "
                "you](../how-to/replace-a-disk.md#if-a-partition-has-no-leader), and so can a [corrupt range without "
                "a good copy](../how-to/repair-a-damaged-log.md#without-a-good-copy)."
            ),
        ),
        "stalled": Section(),
        "slowed-client": Section(
            exceptions="With `--fsync interval`, records wait for the syncs of a transaction in their partition.",
        ),
        "early-expiry": Section(
            exceptions="[A wrong clock](full-and-stalled-disks.md#clocks) can expire offsets early."
        ),
    },
    "Other findings": {
        "broker-failed": Section(
            'For this name, search the page for the sentence after "broken guarantee:". If it is missing, it is one of '
            "the broker's own assertions. But `test-failed` (\"the test's own assertions must hold\") is a failure of "
            "your test."
        ),
        "history-anomaly": Section("These are the anomalies with a †."),
        "nonlinearizable": Section("This is for registers, queues and other objects than Kafka's."),
    },
}
"""The heading of each part of the page -> its guarantees."""

HEADLINES = {
    "Lost": ("record … is lost",),
    "Unexpected": ("the results have …, which is not among",),
    "Duplicated": ("was processed twice",),
    "Reordered": ("was processed after", "has its result in another partition"),
    "Different": ("the results differ",),
    "InvariantBroken": ("is broken at the end of",),
    "Circling": ("circles without a result",),
    "Blocked": ("is blocked at offset",),
    "NotRecovered": ("the service has not recovered", "the service hung after"),
}
"""The words by which a user recognizes each finding of `tautolog test`, because the command prints no class."""
