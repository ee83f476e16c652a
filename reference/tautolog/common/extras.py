"""Tells users how to install an optional part. This module imports nothing of Tautolog, so each package can use it."""

import re
import shlex
import sys
from importlib.util import find_spec
from pathlib import Path

EXTRAS = {
    "aiokafka": "worker",
    "coverage": "coverage",
    "distributed": "dask",
    "fakeredis": "testing",
    "fastavro": "schemas",
    "greenlet": "testing",
    "grpc_tools": "schemas",
    "hypothesis": "testing",
    "jsonschema": "schemas",
    "jwt": "oauth",
    "obstore": "remote",
    "pamqp": "rabbitmq",
    "pydantic": "worker",
    "pydantic_core": "worker",
    "psutil": "testing",
    "psycopg": "postgresql",
    "pytest": "testing",
    "re2": "regex",
    "redis": "redis",
    "z3": "prove",
}
"""The extra that installs each optional module."""


def how_to_install(extra: str) -> str:
    """The advice for a missing extra: a command that works in any directory.

    It names the libraries, because the user may have no clone, and the name `tautolog` on PyPI is not this project's.
    """
    if libraries := _requirements(extra):
        return f"run `{_install_command()} {' '.join(libraries)}` for the {extra} extra"
    return f"run `pip install '.[{extra}]'` in the source directory of Tautolog"


def _install_command() -> str:
    """Return the command that installs libraries into this environment, which may have no pip of its own.

    It names the interpreter, because the `pip` on the path may belong to another environment.
    """
    python, config = shlex.quote(sys.executable), Path(sys.prefix, "pyvenv.cfg")
    if find_spec("pip"):
        return f"{python} -m pip install"
    if config.is_file() and b"\nuv = " in config.read_bytes():
        return f"uv pip install --python {python}"
    return f"pip --python {python} install"


def _requirements(extra: str) -> list[str]:
    """Return the requirements of an extra, quoted for a shell. There are none if Tautolog is not installed."""
    from importlib import metadata  # noqa: PLC0415  # it would slow down each start

    try:
        lines = metadata.requires("tautolog") or []
    except metadata.PackageNotFoundError:
        return []
    matches = (re.fullmatch(rf"(.*)(?:;| and) extra == '{extra}'", line.replace('"', "'")) for line in lines)
    return [f'"{match[1]}"' for match in matches if match]


def missing_extra(error: BaseException | None) -> str | None:
    """Return the sentence for the user if the cause of this error is a library that an extra installs.

    >>> missing_extra(ModuleNotFoundError(name="z3"))
    'this command needs z3: run `... "z3-solver>=..."` for the prove extra'
    """
    while error is not None:
        library = (error.name or "").partition(".")[0] if isinstance(error, ModuleNotFoundError) else ""
        if library in EXTRAS:
            return f"this command needs {library}: {how_to_install(EXTRAS[library])}"
        error = error.__cause__ or error.__context__
    return None
