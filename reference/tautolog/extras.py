"""Tells users how to install an optional part. This module imports nothing of Tautolog, so each package can use it."""


def how_to_install(extra: str) -> str:
    """The advice for a missing extra. It installs from a clone, because the name `tautolog` on PyPI is not this project's.

    >>> how_to_install("worker")
    "run pip install '.[worker]' in your clone of Tautolog"
    """
    return f"run pip install '.[{extra}]' in your clone of Tautolog"
