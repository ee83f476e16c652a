"""Runs the handlers: their order, threads and processes, retries, time limits and dead letters."""
