"""The invariants of groups, share groups and transactions."""
