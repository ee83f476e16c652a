"""`serve --metrics`: the HTTP paths of a broker.

| path | answer |
|---|---|
| `/metrics` | all metrics, for Prometheus |
| `/metrics/clients` | only the metrics of the clients, for `tautolog top` and the console |
| `/health` | 200 during the start, and then while the event loop runs |
| `/ready` | 200 while the broker serves clients, is not fenced, knows an active controller, and can write its disk |

HTTP runs in other threads. They read the broker only through its event loop. An error here ends one HTTP request, and never the
broker.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator
from concurrent.futures import CancelledError
from typing import Any, Final, TypeVar
from wsgiref.types import StartResponse, WSGIEnvironment

from prometheus_client import CollectorRegistry, ProcessCollector, make_wsgi_app
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from tautolog.common.web import health
from tautolog.core.broker import Broker
from tautolog.net.disk.disk_probe import DiskProbe
from tautolog.net.monitor import health as broker_health
from tautolog.net.monitor.meter import BUCKETS_MS, Meter
from tautolog.net.monitor.metrics import Family, Metrics, of_certificates, of_disk
from tautolog.net.security.policy import Security
from tautolog.net.server.server import Server

ANSWER_S: Final = 5.0
IDLE_CLIENTS_S: Final = 300.0
_PATHS: Final = frozenset({"/metrics", "/metrics/clients", "/health", "/ready"})
_BOUNDS: Final = [*(str(float(bound)) for bound in BUCKETS_MS), "+Inf"]

Result = TypeVar("Result")


def starting(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    """The WSGI application of a node that does not serve yet. It is alive, because a restart would not help it."""
    path = environ["PATH_INFO"]
    if path not in _PATHS:
        return _not_found(start_response)
    return health(
        start_response, None if path == "/health" else "the broker is recovering its logs, or waiting for its cluster"
    )


def _not_found(start_response: StartResponse) -> list[bytes]:
    start_response("404 Not Found", [("Content-Type", "text/plain")])
    return [b"use /metrics, /health or /ready\n"]


class Monitor:
    """The WSGI application. Create it on the event loop of the broker, before the server runs."""

    def __init__(self, broker: Broker, server: Server, meter: Meter, disk: DiskProbe, security: Security) -> None:
        self._security = security
        self._disk = disk
        self._broker = broker
        self._server = server
        self._meter = meter
        self._metrics = Metrics(broker, server.driver, meter)
        self._loop = asyncio.get_running_loop()
        self._scraping = threading.Lock()
        self._forget_clients()

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        """Answer one request."""
        path = environ["PATH_INFO"]
        if path not in _PATHS:
            return _not_found(start_response)
        if path in {"/health", "/ready"} and not self._server.started:  # a long recovery blocks the event loop
            return starting(environ, start_response)
        try:
            if path in {"/health", "/ready"}:
                problem = self._on_loop(self._why_not_ready)
                return health(start_response, problem if path == "/ready" else None)
            with self._scraping:  # more threads would take more time from the broker
                registry = CollectorRegistry()
                read = self._metrics.everything if path == "/metrics" else self._metrics.clients
                registry.register(_Copied(self._on_loop(read)))
                if path == "/metrics":
                    registry.register(_Copied(list(of_disk(self._disk.space, self._broker.disk.problem))))
                    registry.register(_Copied([of_certificates(self._security.certificate_ends())]))
                    ProcessCollector(registry=registry)
                return list(make_wsgi_app(registry)(environ, start_response))
        except (TimeoutError, CancelledError):
            return health(start_response, f"the broker has not responded for {ANSWER_S:.0f} s")

    def _on_loop(self, read: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        if self._loop.is_closed():
            raise CancelledError
        return asyncio.run_coroutine_threadsafe(read(), self._loop).result(ANSWER_S)

    async def _why_not_ready(self) -> str | None:
        return "the broker is shutting down" if self._server.stopping else broker_health.why_not_ready(self._broker)

    def _forget_clients(self) -> None:
        self._meter.forget_idle_clients()
        self._loop.call_later(IDLE_CLIENTS_S, self._forget_clients)


class _Copied(Collector):
    """Gives copied numbers to the Prometheus library."""

    def __init__(self, families: list[Family]) -> None:
        self._families = families

    def collect(self) -> Iterator[Metric]:
        for name, text, labels, rows in self._families:
            if rows and isinstance(rows[0][-1], tuple):
                histogram = HistogramMetricFamily(name, text, labels=labels)
                for *values, (counts, total) in rows:
                    histogram.add_metric(values, list(zip(_BOUNDS, counts, strict=True)), total)
                yield histogram
                continue
            family = (CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily)(name, text, labels=labels)
            for *values, number in rows:
                family.add_metric(list(map(str, values)), number)
            yield family
