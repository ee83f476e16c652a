"""The fetches of consumers. `leader/` serves those of followers.

    A response has consecutive batches from the fetch offset on, and none beyond the high watermark.
    With `read_committed`, the limit is the last stable offset.

Read in this order:

1. `fetches`: one request, from its arrival to its response.
2. `reads`: the part of the response for one partition.
3. `waiting`: a fetch that has found fewer than `min_bytes`.
4. `sessions`: incremental fetches.

The others only save time (`shared_reads`, `read_ahead`, and the short path in `caught_up`) or bound the memory
(`large_batches`).

A wait begins in `Fetches._waits` or in `caught_up`. The first of these events ends it:

    the leader has committed `min_bytes`, or more than fits   `Purgatory.wake_fetches`, `WaitingFetch.arrived`
    the last stable offset moves, behind an open transaction  `Purgatory.wake_fetches`, only for `read_committed`
    a follower learns a new high watermark                    `Purgatory.complete_fetches`
    a log has derived its producer states again               `Purgatory.complete_fetches`
    the leader epoch of a partition ends                      `Purgatory.abort_all`
    a read of the disk or of the object store ends            `core/runtime/disk_reads.py`, `core/remote/cache.py`
    there is room for a large batch                           `large_batches`
    the deadline passes, which is usually `max_wait_ms`       the timer of `WaitingFetches.add`

Each calls `WaitingFetch.complete`. The fetch then reads again and responds, unless it must wait for another read. If
its connection ends first, `WaitingFetches.forget` drops it without a response.

A broker reads the records of a response into memory. Unlike Apache Kafka, it does not use `sendfile`, for these reasons:

* `sendfile` gives the socket the pages of the file, not a copy. If the log is truncated before the peer has read them, the peer gets
  zeros or the next batches instead, although the call has returned.
* The broker needs the bytes anyway, for TLS and for checksums.
* A response in memory needs no file descriptor, so a slow reader delays neither compaction nor the deletion of a segment. An error of
  the disk becomes an error code for one partition, and not a broken connection.
* A read of a page that is not cached blocks `sendfile`, too.

The two copies are about a third of the broker's CPU time for a consumer without TLS, and less than a fifth of the time that librdkafka
needs for the same records. `read_ahead`, `core/log/segments/reader.py` and `net/allocator.py` keep that cost low.
"""
