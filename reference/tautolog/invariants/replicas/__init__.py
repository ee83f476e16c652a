"""The invariants between the replicas of a partition."""
