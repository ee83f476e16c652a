"""The files that hold the batches of a log.

The invariant is:

    A segment consists of whole batches, offsets ascend through all segments, and only the last segment grows.

The batches are the only truth. An index only makes a lookup faster, and is rebuilt if it is missing or wrong. Read in this order:

1. `local`: the list of segments, the offsets of the log, and the append.
2. `rolling`: when an append begins a new segment.
3. `segment`, `index`: one file, and its sparse indexes by offset and by time.
4. `reader`: the bytes for a fetch.
5. `scan`, `lookup`: iterating over batches, and the search by timestamp.
"""
