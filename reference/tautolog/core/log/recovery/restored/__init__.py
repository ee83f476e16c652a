"""What recovery does with a directory that was copied or restored, and mixes files of different ages.

Somebody copies a directory in two passes, and the second pass deletes nothing. Between them, the cleaner has merged several segments into
one. The copy then has both the merged file and the old files. Each is intact, but a read of the merged file ends at the base offset of the
next file, and skips the offsets that only the merged file has. So the checkpoint lists the segments, and the invariant is:

    Below the recovery point, the log consists of the segments that its checkpoint lists or announces.

Any other file is *foreign*, unless it ends at or below the start offset (`interrupted.complete_deletion`).
Read the modules in this order:

1. `file_ends`: reads where a file ends.
2. `listing`: compares the files with the list, and decides which are foreign or missing.
3. `history`: finds the files that fit, but are from before a truncation or a `give-up`.
4. `foreign`: sets foreign files aside.
"""
