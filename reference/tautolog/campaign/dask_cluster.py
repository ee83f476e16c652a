"""Runs functions on the workers of a Dask cluster. Each worker must have the same version of Tautolog."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from importlib import import_module
from typing import Any, Final

from tautolog import __version__
from tautolog.common.extras import how_to_install

CONNECT_SECONDS: Final = 30


class ClusterError(Exception):
    """The Dask cluster cannot run anything. The text says why, and what to do."""


@contextmanager
def dask_workers(address: str) -> Iterator[tuple[Executor, int]]:
    """The workers of the Dask scheduler at this address, and their number. Raises `ClusterError`."""
    try:
        distributed: Any = import_module("distributed")
    except ImportError as error:
        raise ClusterError(f"it needs Dask: {how_to_install('dask')}") from error
    try:
        client = distributed.Client(f"tcp://{address}", timeout=CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError) as error:
        raise ClusterError(
            f"no Dask scheduler responded there within {CONNECT_SECONDS} seconds; check the address, or start one with: dask scheduler"
        ) from error
    with client:
        if not client.nthreads():
            raise ClusterError(
                f"the scheduler has no workers; start them with: dask worker --nthreads 1 tcp://{address}"
            )
        for worker, threads in client.nthreads().items():
            if threads > 1:
                raise ClusterError(
                    f"worker {worker} has {threads} threads; start it with --nthreads 1, because each run needs its own process"
                )
        for worker, version in client.run(_version, on_error="return").items():
            if version != __version__:
                found = f"has Tautolog {version}" if isinstance(version, str) else f"has no Tautolog ({version})"
                raise ClusterError(f"worker {worker} {found}; install version {__version__} there")
        with client.get_executor(pure=False) as pool:
            yield pool, len(client.nthreads())


def _version() -> str:
    """Return the version of Tautolog on a worker."""
    return __version__
