"""Loads a log from its files, after a clean shutdown, a crash or a power cut. Kafka's counterpart is `LogLoader`.

A crash keeps everything that the process has written, although its last write may be incomplete. A power cut keeps what was synced,
and an arbitrary part of the later writes. Two files say how much of a log must have survived:

    start offset            recovery point           synced end               end of the files
         |---- trusted, not read ----|---- must be valid ----|---- may be torn ----|
                              (the checkpoint)        (the manifest)

Both offsets cover only records that are synced and committed. The synced end is usually ahead, because it is written more often.
The checkpoint and its list of segments are in the log's own folder, so one atomic write announces a change, and the list moves with the
files. RocksDB's MANIFEST and the persist records of "Protocol-Aware Recovery for Consensus-Based Storage" solve the same problem.

The batches after the recovery point are the *tail*. Recovery scans the tail, and truncates the log at the first invalid batch. Beyond
the synced end, that is normally a *torn write*: an append that the crash or the power cut has interrupted. The invariant is:

    The loaded log has no invalid batch in its tail. If it lacks a record below its synced end, the manifest records a loss.

A replica reports a loss before it can lead, so that the other replicas do not truncate their intact logs to match. Recovery can itself
be interrupted, so it makes a loss durable before it removes the evidence, and a copy before it removes the original. The metadata log
records no loss here, because it keeps its own record (`core/quorum/losses.py`).

| recovery finds | verdict | then |
|---|---|---|
| valid batches and segments in the tail | valid | They belong to the log. |
| missing offsets below the synced end, and a later segment | hole | They wait for a repair (`corrupt/holes.py`). |
| an unlisted segment that fits into a hole | returned | It joins the list. |
| a segment whose leader epochs the log does not have at its offsets | other history | It is set aside. |
| an invalid batch or the end of the log below the synced end | loss | The log is truncated there. |
| an invalid batch of full length in the tail, without a power cut since the last recovery | loss | The log is truncated there. |
| any other invalid batch in the tail | torn write | The log is truncated there, with a warning. |
| a listed segment, other than the last, that is missing or too short | corrupt | Its offsets wait for a repair. |
| a segment that ends at or below the start offset, or whose removal is announced | left over | It is deleted. |
| any other unlisted segment below the recovery point, or an unannounced rewritten one | foreign | It is set aside. |
| a compacted segment that is longer than listed | not cleaned | It may predate its compaction, so the cleaner reads its keys again. |

The list keeps the name of the segment with the start offset even if all files are missing, so that they can all return.

Corruption below the recovery point waits for a repair, too, once a read finds it. So do the offsets of a foreign file that no listed
file has, and the missing end of a file from before a merge.

The high watermark begins at the synced end. If the same process opens a log again after an exception, its former high watermark counts like
the synced end. For a leader with followers the whole log does, because it must not give out an offset twice in one epoch.

A loss stays in the manifest until the log has these offsets again, or its replica is in sync without them. It concerns this log alone, so
the broker stays eligible for its other partitions. A sole replica waits for its files or for an operator. But it goes on if the records that
it has set aside reach the synced end, because health names them and the corrupt batches among them.
A missing file beyond the synced end ends the log in the same way.

The last acknowledged batches are beyond the synced end, because no response waits for a second sync. If they are corrupted during a power
cut, or removed after a crash, that passes for a torn write (`docs/reference/losses.md` says for how long). After a power cut, a replica
therefore does not count as complete until an election has compared it with the others. A sole replica goes on.

Each step looks at the files, gets a verdict from a pure function, and then acts. `tautolog fsck` runs the same steps on an overlay that
keeps their writes in memory. Read the modules in this order:

1. `loader`: the steps, and their result.
2. `facts`: what recovery has seen, as immutable data.
3. `verdicts`: what follows from these facts.
4. `folder`: access to the files, and when recovery must sync.
5. `interrupted`: completes a truncation, a swap or a deletion that the last process has begun.
6. `scanner`, then `tail`: find the end of the log, and truncate it there.
7. `producers`, `epochs`: the state that is derived from the batches.

That covers a healthy disk. Skip the calls of these modules at first:

* `headers`, `salvage`, `lost_segments`, `holes` and `lost_checkpoint` in `corrupt/`: bit rot, and files that were
  durable but are missing.
* `foreign` and `history` in `restored/`: directories that somebody has copied, so that they mix files of
  different ages.

The two files can themselves be lost:

* Without its checkpoint, a log is scanned from its start, which the manifest notes.
  A file is then foreign if the segment before it has its offsets, and a later one
  continues that segment. For this scan, the cleaner keeps the last batch of each segment, if necessary without its records: a gap between
  two segments is then always a loss. Consumers do not get these batches. A checkpoint from before data version 5 has no list of segments, so
  the first recovery trusts the files.
* Without the manifest, the recovery point is the synced end, and records that a former leader sets aside count as acknowledged. If it is
  corrupt, the broker counts as one whose power has failed. While the disk refuses to read it, no log opens.

Some combinations of lost files remain undetected:

* Without the manifest and a recent checkpoint, the log ends at a missing segment, and the later ones are set aside. A
  sole replica can then use their offsets again, while health reports an error.
* Without the manifest, the checkpoint and the leader epochs, the log takes deleted records for missing ones.
* Without the manifest, a segment from before a `give-up` is served again, unless other files show newer leader epochs.

A restored snapshot restores both files, too. Only the other replicas can show that, or for a sole replica the metadata
(`core/partition/losses/synced_ends.py`).
"""
