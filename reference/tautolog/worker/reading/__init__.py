"""Fetches the records of the assigned partitions, within the worker's memory."""
