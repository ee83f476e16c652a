"""The error for a wrong option, config or data directory. It has a module of its own, because the clients read addresses, too."""


class Refused(Exception):  # noqa: N818  # it says what happened
    """The broker cannot start. The text gives the operator the reason in one sentence."""
