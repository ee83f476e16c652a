"""Finds exceptions that only the garbage collector can free. `tautolog.net.collector` says why a broker must not have them."""

import gc
from contextlib import contextmanager
from traceback import walk_tb

BROKER = ("tautolog.core.", "tautolog.net.", "tautolog.common.lookups")
FATAL = ("contain", "end_request", "interrupted", "recover")
"""These functions raise an exception again only if it ends the node."""


@contextmanager
def no_exception_in_a_cycle():
    """Fail if a function of the broker has ended with a variable that holds an exception which has passed through this function."""
    gc.collect()
    gc.freeze()  # or each example of a long search would look through all that Hypothesis has kept of the earlier ones
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        yield
        gc.collect()
        places = {place for one in gc.garbage if isinstance(one, BaseException) for place in _variables_with(one)}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    assert not places, f"these variables keep an exception, and with it their own frame: {sorted(places)}"


def _variables_with(error):
    for frame, _ in walk_tb(error.__traceback__):
        if frame.f_globals["__name__"].startswith(BROKER) and frame.f_code.co_name not in FATAL:
            for name, value in frame.f_locals.items():
                if any(one is error for one in (value if isinstance(value, (tuple, list)) else [value])):
                    yield f"{name} in {frame.f_code.co_qualname}"
