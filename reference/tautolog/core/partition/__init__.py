"""The partitions of one broker: it appends to them, commits, serves fetches, and replicates them.

`core/log/` stores the records, and `core/replication/` has the rules of replication; read those rules first. This package
connects both to requests, timers and other brokers. It keeps one invariant:

    Consumers see only committed records, and a producer with `acks=all` is told of success only for committed records.

This is the life of a record:

    1. the leader validates its batch, assigns offsets, and appends      `Partition.append`
    2. the produce request waits                                         `Partition.when_committed`
    3. the waiting fetches of the followers get the batch                `Partition.announce`, `FollowerSession.notify`
    4. each follower appends it, and fetches from its new end            `Fetcher._append`, `Fetcher._fetch`
    5. that offset acknowledges the batch, and the high watermark moves  `Followers.fetch`, `Partition.advance_high_watermark`
    6. the producer and the waiting consumers get their responses        `Purgatory.committed`, `Purgatory.wake_fetches`

A sole replica commits in step 1. With the default `--fsync always`, no producer or consumer hears of a commit before
the record is durable (`produce/durable_end.py`). With `interval`, only transactions and a few other batches wait for a
sync (`produce/flushes.py`).

Read in this order:

1. `partition`: one partition, as a leader and as a follower. `purgatory` has its waiting requests, and `results` its return
   values.
2. `produce/`: what happens to a batch before and after its append.
3. `fetch/`: the fetches of consumers.
4. `replication`, then `leader/` and `follower/`: the two ends of a follower's fetch.
5. `replicas`: all partitions, as the metadata changes. `storage/` opens, maintains and deletes their logs.

The rest can wait. `losses/` handles replicas that have lost committed records, `throttles` limits the rate of reassignments,
`tiered_epochs` serves tiered storage, and `long_requests` keeps an expensive request from blocking the broker.

A `require` or an `IllegalChange` states what the code relies on. Each `check_invariants` states what holds between two steps;
only the simulator and tests call it. Skip each `if Protection.NAME in without:`, which lets the simulator replay a known bug.
"""
