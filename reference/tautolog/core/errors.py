"""The exceptions of the core. A refused request is an error code (`tautolog.protocol.errors`), and never an exception."""

from tautolog.protocol.errors import ProtocolError


class NodeRefused(ProtocolError):  # noqa: N818  # it says what happened
    """The peer may not act as a node. Its connection is closed, even if its request was forwarded for a client."""


class InvariantBroken(Exception):  # noqa: N818  # it is a bug, not an error of the caller
    """A bug has broken replicated state. The node stops with this message. Any other exception ends only its step."""
