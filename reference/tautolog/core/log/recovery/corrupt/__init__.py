"""What recovery does when bytes or files that were durable are corrupt or missing.

The invariant is:

    Corruption neither destroys the intact records after it, nor passes for retention or compaction.

Below the recovery point, a corrupt or missing offset range stays in the log, and waits for a repair
(`core/log/corruption/`). The recovery point moves behind durable offsets that are missing in the tail. At a corrupt
batch in the tail, the log is truncated, and the intact batches after it are set aside. Read the modules in this order:

1. `headers`: detects a wrong offset or leader epoch, which no checksum covers.
2. `salvage`: sets the intact batches of a truncated tail aside. A power cut can leave such batches, too.
3. `lost_segments`: listed segments that are missing, too short or corrupt.
4. `holes`: lists the segments that are missing in the tail, and the files that return.
5. `lost_checkpoint`: where a log starts if no checkpoint says so.
"""
