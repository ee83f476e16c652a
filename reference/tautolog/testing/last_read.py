"""What `kafka.records()` returns, under the name that tests import."""

from tautolog.testing.fixtures.record import Record

__all__ = ["Record"]
