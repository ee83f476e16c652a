"""Traces of simulated runs: what the brokers did, as events of the models. `cluster.ClusterTraces` collects them.

A trace says what happened, and never corrects it. If the model lacks a step, the trace ends, but only for one of the
causes below, which a config, a request or a fault of the run must confirm. A disabled protection is no such cause. Any
other unknown step is a violation. Where it can, a trace then begins a new *part*, in which the model starts again.

* `quorum`: the quorum reaches epoch 64, a disk is replaced, a fault damages the metadata log, somebody has asked for
  other voters, or a voter relies on a candidacy or a pre-vote whose epoch a power cut or a failed sync takes. There is
  no new part.
* `replication-elr`: the causes are listed in `replication.parts.End`. Most are elections of a replica that is not
  eligible. A new part also begins with other replicas, with another minimum ISR, and after 40 changes of the partition.
* `transactions`: a request has version 1 of the protocol, an operator writes a marker, a client commits although none
  of its batches is stored or acknowledged, or a partition loses committed records or is replaced. A new part begins
  when no transaction is open, also after eight epochs and with a new producer id.
* `groups-848`: a static member leaves while it must revoke partitions. A new part also begins when the group is new or
  converted, and after 32 epochs.
* `groups`: there are more than 32 generations.
* `share`: a leader reads the state twice in one leader epoch while a write has no response, and another read follows.

If all disks with the metadata are replaced, a new cluster begins. That ends the traces of `replication-elr`,
`transactions` and `groups-848`, and the later steps are not counted.

What each trace follows, and what it does not show:

* `quorum`: the elections, fetches and commits of the metadata quorum, with a sample of its records. It does not show a
  vote for a candidate that lacks a snapshot which the voter has fetched and is still syncing.
* `replication-elr`: each partition, with all its elections and changes of the ISR. It has the records around each
  change of a role, and about six others in each part. It does not show refused AlterPartition requests, the decision
  at which a part begins, or what happens later to the records of an earlier part.
* `transactions`: each transactional id, with the first batch and the marker of each transaction in each partition,
  and the first fetch with `read_committed` that reaches this batch within its part. It does not show the later batches,
  or the list of aborted transactions in a response.
* `groups-848`: each group of KIP-848, with all its partitions and eight committed offsets of each. It does not show a
  partition that the assignor has left out, or a commit that lowers the offset of its own member.
* `idempotence`: the producer and the partition with the most repeated batches.
* `groups`: the classic group and the partition whose commits come from the most members and generations. It does not show a rebalance
  that never ends.
* `share`: eight records of one share-partition. `--profile share-groups` checks all records, also without `--trace`.
* `remote-storage`: twelve single offsets of tiered partitions, in seeds of `swarm`, also without `--trace`. It shows neither the ISR nor
  a gap between two segments, which other checks find.
* `replication-healing`, `replication-disks`: 24 single committed records of any partitions that are not compacted, until their retention
  ends. Only the profiles that are not `traceable` write them. They show neither the ISR nor which log a comparison should choose.

Neither the brokers nor their clients write a trace: the simulator looks at their state after each step, and derives the events. For the last
two models, it reads from the files whether a replica has the record, has synced it, and has noted it in its manifest. No trace shows the
state of the clients, or a change that a broker loses in a crash before it has told anybody.

Some steps are derived from their effects, and not observed. A guard that reads only such steps cannot reject a trace.
In `quorum`:

* A voter without a leader grants pre-votes, and votes and fetches are read from the voter instead of its messages. So
  the trace shows that a majority could have voted or acknowledged, and not that its messages have arrived.
* A follower acknowledges before it leaves its epoch or truncates, even without a sync, and a leader reports its own
  sync. `advance_high_watermark` rests on that.
* A vote or a candidacy that outlasts a power cut has only the records that remain. `grant_vote` compares these logs.

In `replication-elr`, a replica that leaves the ISR without a request is fenced, and the broker epoch of a request is
the current one. The guards of `fence_leader` and `fence_isr_member` rest on that. In `transactions`:

* A client begins and sends when the coordinator adds a partition, which also counts as the leader's verification. That
  decides the guards of `begin_transaction` and `send_batch`, `sent` in `add_partition`, and the verification in
  `append`.
* A client has asked for an abort if it uses the epoch that a timeout has begun (`end_txn_abort` in `prepare_abort`).
* A partition that no longer knows a producer has let it expire (`expire_producer_state`).
* The markers are confirmed when the coordinator completes (`complete_transaction`). A separate check demands that the
  logs have them.
"""
