"""Writes what happened to each partition in a run as a trace of the model `replication-elr`.

    `watching`    notes each change of a replica, and each committed decision of the controller
    `history`     holds these observations, and nothing that is derived from the model
    `parts`       cuts a history into parts that the model can follow, and samples the records of each
    `controller`  expresses the decisions by the model's actions
    `replicas`    does the same for the changes of the replicas

**Order.** In the model, a follower fetches and is counted in one step. In the code, an old leader may count a fetch
after the follower has moved on to the next leader. So the trace has the changes in the order of their leader epochs,
and within an epoch in the order of time. That keeps the order of each replica, and no later fetch can justify a commit.
A decision of the controller enters the trace when a replica first depends on it.

**Observations.** The trace has the logs as they were: where a follower has truncated, and which records a crash has
taken. Records that retention has deleted are taken to be those of the leader. With `--fsync always`, the trace leaves
out those that a power cut has taken before anybody could rely on them.

**Other words for the same step.** A replica that leaves the ISR without a request of its leader is fenced in the model,
and unfenced at once if its broker is alive. A replica that has lost nothing in an unclean shutdown stays eligible in
the model, because an election by the logs may choose it. The trace has only the accepted AlterPartition requests.
"""
