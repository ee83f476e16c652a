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

Some choices need a reason:

* The metadata log has the list of remote segments (`segments.py`). Apache Kafka keeps it in an internal topic, which knows nothing of
  elections, so each reader must work out from the leader epochs which segments belong to the current history. Here one log orders
  elections and publications: the controller accepts only the current leader epoch, and only a segment that begins at the end of the list.
  A broker that knows that it leads also knows all segments of earlier leaders, and a deposed leader can publish nothing.
  A segment costs about 90 bytes in a snapshot, and a terabyte has 7,500 segments of 128 MiB. An idle cluster with tiered topics adds
  about 3 MB a day to its metadata log, and nothing to a snapshot.
* The metadata does not name the store, so that an operator can move the objects. Therefore the claim must detect a broker with another
  store, and a copy of the cluster with the same one (`claims.py`).
* Only segments below the last stable offset are uploaded. So the index of a segment names all its aborted transactions, and a read with
  `read_committed` needs no other segment.
* A segment has parts of 8 MiB, and there is no multipart upload. So each put is one request from memory, no step is long, and a crash
  leaves only objects that a list shows.
* The leader continues the producer states of the last remote segment with the batches that it uploads, because a log keeps only its
  newest snapshots.
* DeleteRecords needs the controller, and objects go only after the start offset has moved. Otherwise a new leader, or an upload under
  way, could bring records back.
* By default a segment has at most 128 MiB, because only a complete segment can leave the disk.
"""
