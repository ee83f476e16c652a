"""Loads a log from its files, after a clean shutdown, a crash or a power cut. Kafka's counterpart is `LogLoader`.

A crash keeps everything that the process has written, although its last write may be incomplete. A power cut keeps what was synced,
and an arbitrary part of the later writes. Two files say how much of a log must have survived:

    start offset            recovery point           synced end               end of the files
         |---- trusted, not read ----|---- must be valid ----|---- may be torn ----|
                              (the checkpoint)        (the manifest)

Both offsets cover only records that are synced and committed. The synced end is usually ahead, because it is written more often.

The batches after the recovery point are the *tail*. Recovery scans the tail, and truncates the log at the first invalid batch. Beyond
the synced end, that is normally a *torn write*: an append that the crash or the power cut has interrupted. The invariant is:

    The loaded log has no invalid batch in its tail. If it lacks a record below its synced end, the manifest records a loss.

A replica reports a loss before it can lead, so that the other replicas do not truncate their intact logs to match. Recovery can itself
be interrupted, so it makes a loss durable before it removes the evidence, and a copy before it removes the original. A log that is not
`LogFacts.restorable` records no loss here; the metadata log keeps its own record (`core/quorum/losses.py`).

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

* `headers`, `salvage`, `lost_segments` and `lost_checkpoint` in `corrupt/`: bit rot, and files that were durable but are missing.
* `foreign` in `restored/`: directories that somebody has copied, so that they mix files of different ages.

The two files can themselves be lost:

* Without its checkpoint, a log is scanned from its start. A file is then foreign if the segment before it has its offsets, and a later one
  continues that segment. For this scan, the cleaner keeps the last batch of each segment, if necessary without its records: a gap between
  two segments is then always a loss. Consumers do not get these batches. A checkpoint from before data version 5 has no list of segments, so
  the first recovery trusts the files.
* Without the manifest, the recovery point is the synced end, and records that a former leader sets aside count as acknowledged. If it is
  corrupt, the broker counts as one whose power has failed. While the disk refuses to read it, no log opens.

While a broker of release 0.3 or older runs, no log is reported, so a replica with a loss can be elected, as in Kafka.

`docs/decisions/0021-a-node-knows-what-it-has-stored.md` gives the reasons for this design, and its limits.
"""
