"""The data directory and its files: the core's storage, the checks at a start, and whether the disk works."""
