"""Measures where Tautolog ends. Each module is one part, and yields one table for `docs/explanation/benchmarks.md`."""
