"""Tiered storage: old segments of a topic in an object store.

A segment moves there in these steps:

1. The log begins a new segment, and `tiering.py` looks at its partition.
2. When the old segment is below the last stable offset, the leader checks its batches and puts them into the store
   (`uploads.py`). `keys.py` and `objects.py` have the layout.
3. The leader asks the controller to publish the segment (`leading.py`, `core/controller/remote_logs.py`).
4. The controller renews the claim (`core/controller/claims.py`). Each replica sees it, lists the objects (`evidence.py`), and
   deletes what its local retention does not keep. `Log.start_offset` is then the start of the
   local records, and `Partition.log_start_offset` the one that clients see.
5. The leader marks the segment as published in the store, so that a restore needs no metadata.

A fetch below the local log reads from a cache (`reading.py`). If the range is not there, the fetch waits for it as for new
records (`cache.py`). A replica whose log ends before the remote end, or has other records there, continues at that end with the
producers from the store (`restarting.py`). If it is elected, it leads only after that.
"""
