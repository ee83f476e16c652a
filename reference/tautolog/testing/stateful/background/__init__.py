"""The clients that work during all calls of a `Cluster`. Begin with `workload.py`."""
