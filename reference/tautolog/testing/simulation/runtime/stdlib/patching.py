"""Replaces methods of classes and compiled functions in place, through CPython's own structures.

A new object under the old name would not be enough. Libraries are imported before the run. By then they have created locks and
thread-local objects, and have kept functions, as in `def append(now=time.time)`.
"""

from __future__ import annotations

import ctypes
import gc
from collections.abc import Callable
from types import BuiltinFunctionType
from typing import Any, Final, TypeVar

Function = TypeVar("Function", bound=Callable[..., Any])

identity: Final[Callable[[object], int]] = object.__hash__
"""Like `id`, but it calls no audit hook. That of `files` would triple the time of a search of all modules."""

_IMMUTABLE: Final = 1 << 8
_FLAGS_AT: Final = object.__basicsize__ + 19 * ctypes.sizeof(ctypes.c_void_p)
"""The place of `tp_flags` in CPython's `PyTypeObject`."""
_TAKES_ANY_ARGUMENTS: Final = 0x3
"""`METH_VARARGS | METH_KEYWORDS`"""


class _MethodDefinition(ctypes.Structure):
    _fields_ = (("name", ctypes.c_char_p), ("code", ctypes.c_void_p), ("flags", ctypes.c_int), ("doc", ctypes.c_char_p))


_FunctionFields: Final = ctypes.c_void_p * 5
"""`PyCFunctionObject` after its header: the definition, `__self__`, `__module__`, the weak references, and the fast call."""
_CALL_SELF: Final = _MethodDefinition(
    b"simulated", ctypes.cast(ctypes.pythonapi.PyObject_Call, ctypes.c_void_p), _TAKES_ANY_ARGUMENTS, None
)
"""A compiled function that passes its arguments to its `__self__`."""
_new_function: Final = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_void_p, ctypes.py_object, ctypes.c_void_p)(
    ("PyCFunction_NewEx", ctypes.pythonapi)
)


def redirect(function: Any, substitute: Callable[..., Any]) -> Callable[[], None]:
    """Let each call of a compiled function become `substitute(original, ...)`. Return a function that undoes this."""
    if not isinstance(function, BuiltinFunctionType):  # a mock of the test, for example, which stays in place
        return lambda: None
    original: Any = _new_function(
        ctypes.addressof(_CALL_SELF), lambda *args, **options: substitute(original, *args, **options), None
    )
    one, other = (_FunctionFields.from_address(id(each) + object.__basicsize__) for each in (function, original))
    if (one[1] or id(None)) != id(function.__self__):
        raise RuntimeError(
            "the simulator cannot run programs in this implementation of Python: use a standard build of CPython"
        )

    def exchange() -> None:
        _ = function, original  # both must live as long as their memory is used
        first: list[Any] = one[:]
        second: list[Any] = other[:]
        first[3], second[3] = second[3], first[3]  # each keeps its weak references
        one[:], other[:] = second, first  # each at once, because a real thread may call the function

    exchange()
    return exchange


def put(owner: Any, name: str, value: Any) -> None:
    """Set an attribute of a module or a class."""
    if not isinstance(owner, type) or not owner.__flags__ & _IMMUTABLE:
        setattr(owner, name, value)
        return
    flags = ctypes.c_ulong.from_address(id(owner) + _FLAGS_AT)
    if flags.value != owner.__flags__:
        raise RuntimeError(
            "the simulator cannot run programs in this implementation of Python: use a standard build of CPython"
        )
    # From Python 3.12 on, the attributes of a built-in class are where `setattr` does not write. It still updates the slots and the caches.
    (attributes,) = gc.get_referents(vars(owner))
    before, attributes[name] = attributes.get(name), value
    flags.value &= ~_IMMUTABLE
    setattr(owner, name, value)
    flags.value |= _IMMUTABLE
    del before  # a cache could point to it until now


def replaces(owner: Any, *names: str) -> Callable[[Function], Function]:
    """Put the decorated function in the place of the attributes `names`, or of the attribute with the function's own name."""

    def decorate(function: Function) -> Function:
        for name in names or (function.__name__,):
            put(owner, name, function)
        return function

    return decorate
