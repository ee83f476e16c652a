"""The fetches of consumers. `leader/` serves those of followers.

    A response has consecutive batches from the fetch offset on, and none beyond the high watermark.
    With `read_committed`, the limit is the last stable offset.

Read in this order:

1. `fetches`: one request, from its arrival to its response.
2. `reads`: the part of the response for one partition.
3. `waiting`: a fetch that has found fewer than `min_bytes`.
4. `sessions`: incremental fetches.

The others only save time (`shared_reads`, `read_ahead`) or bound the memory (`large_batches`).
"""
