"""Finds damage in the logs of a broker, and repairs it from other replicas. See `docs/decisions/0016-repair-from-a-replica.md`."""
