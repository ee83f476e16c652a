"""What happens to a producer's batch around `Partition.append`.

    A batch is appended whole or not at all, and the batches of an idempotent producer are appended once and in order.

The log checks the sequence numbers (`core/log/producers/`). Read in this order:

1. `validation`: whether a batch is well-formed, and allowed by the topic's configs.
2. `refused`: why a batch must not overtake an earlier one that was refused.
3. `joining`: how batches that arrive together share one write.
4. `flushes`: which batches must be synced before they are committed.
"""
