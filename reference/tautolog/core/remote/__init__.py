"""Tiered storage: old segments of a topic in an object store."""
