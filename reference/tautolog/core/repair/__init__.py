"""Finds damage in the logs of a broker, and repairs it from other replicas. See `docs/decisions/0016-repair-from-a-replica.md`.

*Damage* is a wrong checksum, bytes that cannot be read, a missing end, an offset that does not fit between its neighbours, or an epoch
that neither the epoch cache nor a neighbour has. The last two need their own checks, because the checksum covers neither the offset, the
length nor the epoch.

A repair asks for offsets and not for files, because each replica rolls its segments by itself. A range that the cleaner has processed is
written in place only if its stored checksums or records match the copy. The same size is no proof, because a delete horizon makes a batch
longer.

A fetch does not check recent batches again. They were checked when they arrived, come from the page cache, and followers and consumers
check their checksums themselves.
"""
