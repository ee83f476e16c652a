"""Removes records at the end of a log, because the leader does not have them. `core/replication/truncation.py` decides where.

New records will get the same offsets and the same positions in the files. So the invariant is:

    A truncation is durable before the next append, and afterwards no index, leader epoch or producer state knows the removed batches.

Begin at `Log.truncate`, and read in this order:

1. `tail`: the ordinary truncation.
2. `marker`: keeps the invariant if the process is killed before the sync.
3. `restart` and `discard`: truncations that leave no record. `full` has the step that they share.
"""
