"""The deterministic broker. It gets its clock, its random numbers and its storage as arguments, and uses no sockets.

`docs/reference/removals.md` says when a broker removes or overwrites data. These modules have the exact conditions, and a test
fails if a module that removes data is missing here.

At your command:

* delete records: `core/partition/partition.py`
* delete a topic: `core/partition/losses/former_replicas.py`, `core/partition/storage/folders.py`
* reassign a replica: `core/partition/losses/former_replicas.py`, `core/repair/confirming.py`
* set `log.damage.discard`: `core/repair/repairs.py`
* run `cluster set-aside` with `--save` or `--discard`: `core/partition/losses/set_aside_store.py`
* disable tiered storage: `core/remote/switching_off.py`
* run `recover --accept-data-loss`: `core/controller/recovery.py`, `core/quorum/given_up.py`

Retention and compaction:

* the controller's confirmation: `core/partition/storage/permits.py`, `core/confirmed_metadata.py`
* old segments: `core/partition/storage/maintenance.py`, `core/log/retention/start_offset.py`
* a follower's records below its leader's log start offset: `core/partition/follower/fetcher.py`,
  `core/partition/losses/truncation_guard.py`
* the files of these segments: `core/log/retention/deletion.py`, `core/log/segments/segment.py`
* older values of a key, aborted records: `core/log/compaction/cleaner.py`, `core/log/compaction/swap.py`
* tombstones and markers: `core/log/compaction/cleaner.py`
* idle producers, committed offsets, transactional ids: `core/log/producers/states.py`, `core/groups/offsets.py`,
  `core/transactions/coordinator.py`

After a failure:

* the tail of a log, at startup: `core/log/recovery/tail.py`, `core/log/recovery/corrupt/salvage.py`
* segments that the checkpoint does not list, at startup: `core/log/recovery/loader.py`, `core/log/recovery/interrupted.py`,
  `core/log/recovery/restored/foreign.py`
* the tail of a follower's log: `core/partition/losses/truncation_guard.py`, `core/partition/losses/set_aside_truncation.py`,
  `core/log/truncation/tail.py`, `core/log/segments/local.py`
* a follower's whole compacted log: `core/log/log.py`, `core/log/truncation/full.py`
* corrupt bytes: `core/repair/overwriting.py`, `core/log/corruption/repair.py`
* the segments of a corrupt log: `core/repair/recopying.py`, `core/repair/replacing.py`
* records that are set aside: `core/partition/losses/set_aside_store.py`

Tiered storage:

* local segments: `core/remote/tiering.py`, `core/remote/evidence.py`, `core/remote/ages.py`
* local records up to the end of a corrupt range: `core/repair/repairs.py`
* a local log that is behind the store, or differs from it: `core/remote/restarting.py`
* objects: `core/remote/deletions.py`, `core/remote/leading.py`, `net/stores/cloud.py`, `net/stores/directory.py`
* the description of a partition in the store: `core/remote/upkeep.py`, `core/remote/foreign.py`

Metadata:

* the tail of the log, at startup: `core/quorum/losses.py`
* the tail of a voter's log: `core/quorum/follower.py`, `core/quorum/log.py`
* a node's whole metadata log: `core/quorum/committed.py`, `core/quorum/log.py`
* the log below a snapshot, older snapshots: `core/quorum/log.py`
* corrupt metadata files: `core/repair/metadata.py`

Files without records:

* indexes, checkpoints, leader epochs, producer snapshots, the manifest: `core/log/segments/segment.py`,
  `core/log/producers/snapshots.py`, `core/log/corruption/integrity.py`, `core/log/truncation/marker.py`,
  `core/log/checkpoints/writer.py`, `core/log/checkpoints/manifest.py`
* the last vote, the broker epoch, notes, the claim, the directory's location: `core/quorum/state.py`, `core/quorum/notes.py`,
  `core/lifecycle.py`, `core/controller/claims.py`, `core/remote/place.py`
* a failed append, an unfinished copy, `*.log.invalid`: `net/disk/storage.py`, `net/disk/system.py`,
  `core/log/corruption/aside.py`, `core/log/recovery/folder.py`
* at startup, the indexes of missing segments, and producer snapshots beyond the end of the log:
  `core/log/recovery/corrupt/lost_segments.py`, `core/log/recovery/producers.py`
* the marker files and the reserve of the data directory: `net/disk/directory.py`, `net/disk/reserve.py`
"""
