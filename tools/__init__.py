"""Generators of code and docs. They are not installed: run them from the root of the repository."""
