"""Removes the records whose key has a later record, in topics with `cleanup.policy=compact`.

The invariant is:

    A consumer that reads the whole log gets the same last value for each key, before and after a round and after a power cut in it.
    No record changes its offset.

Read in this order:

1. `rounds`: which segments a round takes, and how it pauses.
2. `compactor`: the steps of a round.
3. `cleaner`: which records, tombstones and transaction markers stay.
4. `rewriting`: a batch with fewer records.
5. `swap`: how the new file replaces the old segments.
"""
