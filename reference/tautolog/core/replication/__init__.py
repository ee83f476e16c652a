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
"""
