"""The commands for topics, records, groups and transactions."""
