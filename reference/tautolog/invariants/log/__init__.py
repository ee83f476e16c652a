"""The invariants of one log: what it stores, answers, refuses and removes, on the disk and in the object store."""
