"""The partitions of one broker: appends, reads, and the work of replication. Its rules are in `core/replication/`; read those first.

Begin with `partition` (one partition) and `replicas` (all of them, as the metadata changes). Then follow one of these paths, in its order:

    a produce request     `validation`, `refused`, `joining`, `flushes`, `results`
    a consumer's fetch    `fetches`, `sessions`, `reads`, `waiting`; for speed: `shared_reads`, `read_ahead`
    a leader              `replication` gives each partition its role; `followers`, `isr_changes`, `leadership`
    a follower            `fetcher`, `shortening`, `cuts`; `throttles` slow both sides down during a move
    after a loss          `reports` and `synced_ends` tell the controller what a log has, `notes` tells the next start,
                          and `aside_records` keeps what a log has given up
    in the background     `maintenance`, `turns`; `folders` and `leftovers` delete the logs of former replicas
"""
