"""Finds damage in the logs of a broker, and repairs it from other replicas. See `docs/decisions/0015-repair-from-a-replica.md`."""
