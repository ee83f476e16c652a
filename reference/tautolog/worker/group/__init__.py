"""The worker as a member of its group: the partitions that it owns, their leases and their committed offsets."""
