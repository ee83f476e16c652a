"""What a broker does when a replica may have lost committed records: to bit rot, a replaced disk, or a restored backup.

Kafka's protocol trusts the leader's log. If a replica with such a loss is elected, its followers truncate the last good copies.
This package keeps a stronger invariant:

    A replica never deletes records that may have been committed merely because its leader lacks them.

It either *disputes* the leader, so that the controller elects again, or it *sets the records aside*: it moves them out of the log
into a folder from which an operator can save them. Read in this order:

1. `manifest_writer` and `synced_ends` record how long each log is, so that a later start can notice a loss.
2. `log_reports` tells the controller about losses, and keeps such a replica from leading.
3. `truncation_guard` decides whether a follower may truncate, and `set_aside_truncation` truncates without deleting.
4. `former_replicas` makes the same decision for a replica that a reassignment has removed.
5. `set_aside_store` keeps track of what was set aside.

Records that are set aside are an error, unless the replica knows of no commit among them, and an ordinary event explains them:

* a power cut has torn the tail before them;
* the replica has led, has noted that it has not committed them, and each later leader seemed complete;
* the replica was behind those that were elected;
* their file is foreign (`core/log/recovery/restored/`), and the log has its offsets.

An error from recovery becomes a warning when the replica is in sync again, if each election since was clean.
"""
