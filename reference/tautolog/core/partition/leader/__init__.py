"""The leader's side of replication.

    A follower's position counts towards a commit only if it was sent in this leader epoch, from a log that is a prefix of the leader's.

Read in this order:

1. `followers`: a fetch arrives, and its positions move the high watermarks.
2. `positions`: whether a position counts.
3. `session`: the fetch waits, and gets its response.
4. `isr_changes`: the leader asks the controller to expand or shrink the ISR.
5. `leadership`: the leader confirms that it has not been replaced.
6. `throttling`: followers that catch up wait for their share of the rate.
7. `start_snapshots`: a follower behind the start of the log gets the producers of the deleted records.
8. `start_holds`: deletions wait for a follower that they have outrun.
"""
