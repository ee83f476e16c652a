"""What a log knows about idempotent and transactional producers. Kafka's counterpart is `ProducerStateManager`.

The invariant is:

    The states follow from the appended batches alone, except that idle producers expire.

So a follower has the same states as its leader, and recognises a retry when it becomes the leader. Read in this order:

1. `states`: sequence numbers, producer epochs, open transactions and the last stable offset.
2. `aborted`: the index of aborted transactions, for consumers with `read_committed`.
3. `snapshots`: files with the states at an offset, which shorten a replay and outlive deleted segments.
4. `uncertain`: what the states do not know if batches were missing. Skip it at first.
"""
