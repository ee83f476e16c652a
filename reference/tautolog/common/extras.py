"""Tells users how to install an optional part. This module imports nothing of Tautolog, so each package can use it."""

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
    """The advice for a missing extra. It installs from a clone, because the name `tautolog` on PyPI is not this project's.

    >>> how_to_install("worker")
    "run pip install '.[worker]' in your clone of Tautolog"
    """
    return f"run pip install '.[{extra}]' in your clone of Tautolog"


def missing_extra(error: BaseException | None) -> str | None:
    """Return the sentence for the user if the cause of this error is a library that an extra installs.

    >>> missing_extra(ModuleNotFoundError(name="z3"))
    "this command needs z3: run pip install '.[prove]' in your clone of Tautolog"
    """
    while error is not None:
        library = (error.name or "").partition(".")[0] if isinstance(error, ModuleNotFoundError) else ""
        if library in EXTRAS:
            return f"this command needs {library}: {how_to_install(EXTRAS[library])}"
        error = error.__cause__ or error.__context__
    return None
