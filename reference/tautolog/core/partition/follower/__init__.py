"""The follower's side of replication.

    A response is applied only if the partition still has the leader epoch and the end offset that its request had.

The leader has checked that position against its own log, so each append keeps the follower's log a prefix of the leader's.

Read in this order:

1. `session`: the state between two fetches.
2. `fetcher`: the loop that fetches, appends and truncates.
3. `leader_health`: timeouts and warnings.
4. `throttling`: replicas that catch up wait for their share of the rate.
5. `restarts`: a log that cannot continue starts again where the leader's starts.
"""
