"""The commands that run workers and routes, and handle their dead letters."""
