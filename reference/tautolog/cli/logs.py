"""Writes the log of a server to standard error: as plain lines, or as one JSON object in each line."""

from __future__ import annotations

import json
import logging
from datetime import UTC, datetime


class PlainLines(logging.Formatter):
    """Clients choose the names in many messages. A name must not be able to imitate a line, for example of the audit log."""

    def format(self, record: logging.LogRecord) -> str:
        """Indent all lines after the first one, and escape other control characters."""
        lines = super().format(record).split("\n")
        return "\n    ".join(line if line.isprintable() else repr(line)[1:-1] for line in lines)


class JsonLines(logging.Formatter):
    """Each object has `time`, `level`, `logger` and `message`, and the named arguments of the message."""

    def __init__(self, node_id: int | None) -> None:
        super().__init__()
        self._node = {} if node_id is None else {"node": node_id}

    def format(self, record: logging.LogRecord) -> str:
        """Return one line, also for a message with line breaks."""
        line = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            **self._node,
            "message": super().format(record),
        }
        return json.dumps(line | (record.args if isinstance(record.args, dict) else {}), default=str)


def start(level: str, log_format: str, node_id: int | None = None, audit_log: str | None = None) -> None:
    """Set up the log of this process. The nodes of a cluster may share a terminal, so their lines have the `node_id`."""
    node = "" if node_id is None else f"node {node_id}: "
    plain = PlainLines(f"%(asctime)s %(levelname)s {node}%(message)s")
    handler = logging.StreamHandler()
    handler.setFormatter(JsonLines(node_id) if log_format == "json" else plain)
    logging.basicConfig(level=level.upper(), handlers=[handler], force=True)  # a forked broker has inherited a handler
    audit = logging.getLogger("tautolog.audit")
    audit.setLevel(logging.INFO)
    audit.propagate = audit_log is None
    if audit_log is not None:
        from logging.handlers import WatchedFileHandler

        file = WatchedFileHandler(audit_log, encoding="utf-8")  # it opens the file again after a rotation
        file.setFormatter(handler.formatter)
        audit.handlers = [file]
