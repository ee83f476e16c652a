"""The store in SQLite. Begin with `store.py`."""
