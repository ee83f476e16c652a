"""One partition's log over a `Storage`: segments and their indexes, leader epochs, producers, recovery, retention, compaction.

No step waits for a sync. These rules make that safe:

* The recovery point of a log never passes the high watermark. So a follower can truncate without changing the checkpoint first. A
  checkpoint whose sync ends before its commit waits for it, because under a steady load each later one would be too early as well.
* A follower appends again when its truncation is durable. Otherwise a power cut could mix old records with new ones.
* The name of a partition's folder contains the topic's id. So the folder of a deleted topic needs no sync before the name is used again.
"""
