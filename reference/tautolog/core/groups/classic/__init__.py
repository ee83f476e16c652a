"""Classic groups: all members stop, join again, and get their partitions from one of them."""
