"""What happens to a producer's batch around `Partition.append`.

    A batch is appended whole or not at all, and the batches of an idempotent producer are appended once and in order.

The log checks the sequence numbers (`core/log/producers/`). Read in this order:

1. `validation`: whether a batch is well-formed, and allowed by the topic's configs.
2. `refused`: why a batch must not overtake an earlier one that was refused.
3. `joining`: how batches that arrive together share one write.
4. `durable_end`: which responses wait for which sync with `--fsync always`.
5. `flushes`: which batches must be synced before they are committed in the other modes.

A produce request takes these steps through the broker:

1. `net/server/connection.py` receives a whole request, and `protocol/codec.py` decodes it. The records stay in the receive buffer.
   Pipelined requests for one topic become one *bundle*, which takes the next steps once (`core/api/_bundles.py`). So do the small requests
   that many connections send for one partition in the same turn of the event loop (`net/server/shared_bundles.py`).
2. `core/api/produce.py` has the reasons to refuse a batch. `core/partition/partition.py` checks its records and its producer, and gives it
   an offset. A small request with one batch, to which none of these reasons can apply, takes a short path there.
3. `core/log/segments/local.py` appends it to the active segment with one write.
4. The followers fetch it while the leader syncs it (`core/partition/follower/fetcher.py`). When all in-sync replicas have it, the high watermark moves, and waiting
   consumers get it. Those at the same position share the read and the encoded bytes (`core/partition/fetch/shared_reads.py`).
5. The broker puts its response into its outbox. `net/server/node.py` releases it when the data is as durable as `--fsync` requires
   (`net/server/durability.py`). One sync covers all batches that have arrived in the meantime.

A producer with `acks=0` may close its connection right after its last request. The broker still serves all that it has received.
"""
