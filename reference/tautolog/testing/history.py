"""What `kafka.history()` returns. `tautolog.history.clients` writes it."""

from tautolog.history.clients import History, Received

__all__ = ["History", "Received"]
