"""Removes records at the start of a log.

The invariant is:

    Only committed records expire, and the file of a segment is removed only when a start offset beyond its records is durable.

Read in this order:

1. `expiry`: which segments have expired.
2. `start_offset`: moves the start of the log, for retention and for DeleteRecords.
3. `deletion`: removes the files.
"""
