"""Reads and changes what a cluster stores about topics, groups, users, permissions, quotas and features."""
