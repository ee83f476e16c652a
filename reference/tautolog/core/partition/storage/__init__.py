"""The logs of one broker, from their opening to the deletion of their folders.

    A failure of one log affects only its partition, and work that grows with the data is done in slices.

Read in this order:

1. `log_manager`: loads and closes logs.
2. `opening`: the queue of logs that are not open yet.
3. `maintenance`: schedules retention, compaction and checkpoints. `permits` keeps them from acting on stale configs.
4. `folders`: the names of the folders, and their deletion.
"""
