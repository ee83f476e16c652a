"""The rules by which a partition is replicated. They only decide: `core/partition/` and `core/controller/` call them, and act.

A partition has a copy of its log on several brokers, its *replicas*. One of them, the *leader*, appends the records of producers. The
others, its *followers*, fetch them. The *controller* elects the leader, and each election begins a new *leader epoch*. It also keeps two
sets: the *in-sync replicas* (ISR), and the *eligible replicas* (ELR), which have left the ISR but still lack nothing.

All rules serve one invariant, `eligible_are_complete` in the model `replication-elr`:

    Each in-sync or eligible replica has each committed record.

Only four kinds of steps could break it, and each has a rule:

    a record is committed          only when all of these replicas have it     `commits.InSync.committed`
    a replica joins the ISR        only with all committed records             `membership.may_join`
    a follower truncates its log   only where it differs from the leader's     `truncation.common_end`
    a power cut takes records      then the replica leaves both sets           `elections.not_eligible_after_start`

The controller elects only from these sets (`elections.elect`). So the next leader has each committed record, and no follower removes
one. A leader that was replaced commits nothing that its successor lacks (`commits.fence`).

Read the modules in this order. `docs/explanation/replication.md` shows each of them at work.

1. `commits`: when a record is committed.
2. `membership`: who joins and leaves the in-sync replicas.
3. `elections`: who may lead.
4. `truncation`: where a follower truncates its log.
5. `elections_by_logs`: who leads if no in-sync replica is left.

The last one goes beyond Kafka's protocol, and so do `elections.needs_logs` and the second half of `truncation`. They serve a replica
that has lost records and does not know it, and use the `Doubts` that the metadata keeps for that (`core/metadata/doubts.py`).

A line that begins with "Model:" names a model in `spec/tautolog_spec/models/`, and the actions that the code implements. An `assert` or
an `IllegalChange` states what a rule relies on. Skip each `if Protection.NAME in without:` at first. It lets the simulator take the
condition above it away, to show the bug that Kafka had without it (`tautolog replay NAME`).

These functions act on the results of the rules, and have the sessions, throttles, timers and disks:

| when | function | in |
|---|---|---|
| A leader gets a fetch. | `check_follower` | `core/partition/leader/positions.py` |
| It counts the position. | `Partition.acknowledged`, then `Partition.advance_high_watermark` | `core/partition/partition.py` |
| It does not count a fetch that diverges (KAFKA-13141). | `Followers._position` | `core/partition/leader/followers.py` |
| A new leader hides its high watermark until it covers the earlier epochs (KIP-207). | `Partition.knows_committed` | `core/partition/partition.py` |
| A producer waits for its commit. | `Partition.when_committed` | `core/partition/partition.py` |
| A broker learns of a new leader or a new ISR. | `Partition.update` | `core/partition/partition.py` |
| It stops fetching if it leads, or has its log compared in each new epoch (KAFKA-7164). | `Replication.placed` | `core/partition/replication.py` |
| It ignores a response from an epoch that it has left. | `Fetcher._applying` | `core/partition/follower/fetcher.py` |
| It drops a truncation that still waits for a sync, if it has become the leader. | `TailTruncation._truncate_deferred` | `core/log/truncation/tail.py` |
| A leader proposes an ISR. | `IsrChanges.caught_up`, `IsrChanges.start` | `core/partition/leader/isr_changes.py` |
| The controller gets that proposal. | `Partitions._alter` | `core/controller/partitions.py` |
| A broker fails, stops or registers. | `Brokers._moved_away`, `Brokers._register_process` | `core/controller/brokers.py` |
| A partition has no leader. | `ByLogs.elected` | `core/controller/by_logs.py` |
| A follower hears that its log diverges, and truncates. | `Fetcher._truncate` | `core/partition/follower/fetcher.py` |
| It keeps records that may be committed. | `TruncationGuard.intercepts_truncation` | `core/partition/losses/truncation_guard.py` |
"""
