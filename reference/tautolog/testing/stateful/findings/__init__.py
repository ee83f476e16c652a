"""What follows a violation: its message, its files, its shrinking and its replay. Begin with `failures.py`."""
