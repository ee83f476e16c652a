"""What recovery does when bytes or files that were durable are corrupt or missing.

The invariant is:

    Corruption neither destroys the intact records after it, nor passes for retention or compaction.

Below the recovery point, a corrupt offset range stays in the log, and waits for a repair (`core/log/corruption/`). In the tail, the log
is truncated, and the intact batches after the corrupt one are set aside. Read the modules in this order:

1. `headers`: detects a wrong offset or leader epoch, which no checksum covers.
2. `salvage`: sets the intact batches of a truncated tail aside. A power cut can leave such batches, too.
3. `lost_segments`: segments below the recovery point that are missing, too short or corrupt.
4. `lost_checkpoint`: where a log starts if no checkpoint says so.
"""
