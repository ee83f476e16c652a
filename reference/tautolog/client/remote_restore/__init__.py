"""Restores a topic from the objects that another cluster has left in an object store."""
