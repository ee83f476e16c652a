"""Measures where Tautolog ends. Each module is one part, and yields the rows of one table in `docs/explanation/scaling.md`."""
