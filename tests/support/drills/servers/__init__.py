"""Drills of the features that need the shipped server around a whole broker: its connections, its queues and its probe of the disk."""
