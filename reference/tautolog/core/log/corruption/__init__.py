"""Detects corruption in an open log, and keeps the records that a log has to give up.

Recovery does not read the data below the recovery point, and bits can flip at any time. So a log checks batches when it reads them,
except those that it has just appended. The invariant is:

    A checked read never returns a corrupt batch, and never skips one in silence.

A corrupt offset range goes through three stages. A read fails there, and leaves a *suspicion*. A *survey* finds where the range begins
and ends, and records it as a `Damage`; reads before and after it then succeed. Finally `core/repair/` fetches the range from another
replica. Messages, configs and file names say "damaged" for corrupt.

Read the modules in this order:

1. `integrity`: checked reads, and the list of corrupt ranges.
2. `survey`: finds the boundaries of a corrupt range.
3. `reindexing`: saves a rebuilt index, so that a power cut cannot leave half of it.
4. `aside`: the folders of records that are set aside, and how to find the intact batches in a corrupt file.
5. `recent`: which records need no check.
6. `repair`: the changes that a repair makes to a log.
7. `verified`, `time_index`: the checks before a replay trusts a batch, and before retention trusts a time index.
8. `surviving`, `derived`: a replay that meets a gap, and what happens to its result when the gap closes.

`core/log/recovery/corrupt/` handles the corruption that a start finds.
"""
