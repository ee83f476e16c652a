"""Replaces the compiled clients of confluent-kafka by the simulated ones, for the rest of this process."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from typing import Any, Final, NoReturn

from confluent_kafka import cimpl

from tautolog.common.substitution import substitute
from tautolog.testing.simulation.runtime.confluent.admin import Admin
from tautolog.testing.simulation.runtime.confluent.calls import signals
from tautolog.testing.simulation.runtime.confluent.client import Client
from tautolog.testing.simulation.runtime.confluent.consumer import Consumer
from tautolog.testing.simulation.runtime.confluent.producer import Producer
from tautolog.testing.simulation.runtime.confluent.settings import Unsupported
from tautolog.testing.simulation.runtime.threads import switch_point

_SIMULATED: Final[dict[str, type[Client] | None]] = {
    "Producer": Producer,
    "Consumer": Consumer,
    "_AdminClientImpl": Admin,
    "ShareConsumer": None,
}
_ATTRIBUTE: Final = "_tautolog_client"
"""The simulated client is an object of its own, so that its names cannot clash with those of an application's subclass."""


def install(refuse: Callable[[str], NoReturn]) -> None:
    """Replace the classes. `refuse` ends the run; it gets the name of a setting or a method that has no simulated form."""
    classes = {}
    for name, simulated in _SIMULATED.items():
        if original := getattr(cimpl, name, None):
            compiled = original.__mro__[-2]  # a history may have replaced the class before
            methods = [method for method, value in vars(compiled).items() if callable(value) and method != "__new__"]
            title = f"confluent_kafka.{name.strip('_').removesuffix('Impl')}"
            classes[original] = {method: _forward(title, method, compiled, simulated, refuse) for method in methods}
    substitute(classes)


def _forward(
    title: str, name: str, compiled: type, simulated: type[Client] | None, refuse: Callable[[str], NoReturn]
) -> Callable[..., Any]:
    def method(self: Any, /, *arguments: Any, **options: Any) -> Any:
        switch_point()
        try:
            if simulated is None or not hasattr(simulated, name):
                refuse(f"{title}.{name}" if simulated else title)
            if name == "__init__":
                return setattr(self, _ATTRIBUTE, simulated(weakref.ref(self), compiled, *arguments, **options))
            if not hasattr(self, _ATTRIBUTE):
                refuse(f"a {title} that was created outside of the simulated test")
            client = getattr(self, _ATTRIBUTE)
            with signals(allowed=False), client.entered():
                return getattr(client, name)(*arguments, **options)
        except Unsupported as error:
            return refuse(f"{error} of {title}")

    method.__name__ = name
    return method
