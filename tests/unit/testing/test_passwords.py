"""The report of a failed test has no password, also where pytest prints arguments and local variables."""

import pytest

from tautolog.testing import ExternalKafka, Kafka
from tautolog.worker import SchemaRegistry, UsageError, Worker, WorkerError
from tautolog.worker import TestClient as Client
from tautolog.worker.store import StoreError
from tautolog.worker.store.memory import MemoryStore

PASSWORD = "made-up-7f3a"
LOGIN = {"sasl.password": PASSWORD, "security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.username": "ci"}
ADDRESS = "127.0.0.1:1"


def start_with_a_store(url):
    worker = Worker("billing", kafka={"sasl_plain_password": PASSWORD})
    worker.on("orders")(lambda _: None)
    with Client(worker, store=url.format(PASSWORD)):
        pass


MISTAKES = {
    "a config of the application": lambda: ExternalKafka(ADDRESS, client_config=LOGIN | {"bootstrap.servers": ADDRESS}),
    "a missing CA": lambda: ExternalKafka(ADDRESS, client_config=LOGIN | {"ssl.ca.location": "missing.pem"}),
    "another argument": lambda: ExternalKafka(ADDRESS, client_config=LOGIN, time_scale=0),
    "pairs": lambda: ExternalKafka(ADDRESS, client_config=list(LOGIN.items())),
    "the text of the file": lambda: ExternalKafka(ADDRESS, client_config=f"sasl.password={PASSWORD}"),
    "a login in the address": lambda: ExternalKafka(f"ci:{PASSWORD}@{ADDRESS}"),
    "brokers": lambda: Kafka(config={"first.user.password": PASSWORD}, port=-1),
    "a worker": lambda: Worker("billing", concurrency=0, kafka={"sasl_plain_password": PASSWORD}),
    "a store": lambda: start_with_a_store("mysql://ci:{}@db/orders"),
    "a registry": lambda: SchemaRegistry("ftp://registry", login=f"ci:{PASSWORD}"),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_report_of_a_mistake_has_no_password(mistake):
    with pytest.raises((ValueError, UsageError)) as caught:
        MISTAKES[mistake]()
    assert PASSWORD not in report(caught)


@pytest.mark.parametrize("error", [StoreError, WorkerError])
def test_report_of_a_store_that_does_not_open_has_no_password(monkeypatch, error):
    async def log_in(_store, password=PASSWORD):
        raise error(f"a password of {len(password)} characters is refused")

    monkeypatch.setattr(MemoryStore, "open", log_in)
    with pytest.raises(WorkerError) as caught:
        start_with_a_store("memory:")
    assert PASSWORD not in report(caught)


def report(caught):
    return str(caught.getrepr(style="long", funcargs=True, tbfilter=False, truncate_args=False))
