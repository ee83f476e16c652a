"""The report of a failed test has no password, also where pytest prints arguments and local variables."""

import pytest

from tautolog.testing import ExternalKafka, Kafka
from tautolog.worker import SchemaRegistry, UsageError, Worker
from tautolog.worker import TestClient as Client

PASSWORD = "made-up-7f3a"
LOGIN = {"sasl.password": PASSWORD, "security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.username": "ci"}
ADDRESS = "127.0.0.1:1"


def start_with_a_store(scheme):
    worker = Worker("billing", kafka={"sasl_plain_password": PASSWORD})
    worker.on("orders")(lambda _: None)
    with Client(worker, store=f"{scheme}://ci:{PASSWORD}@{ADDRESS}/not-a-number"):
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
    "a store": lambda: start_with_a_store("mysql"),
    "a registry": lambda: SchemaRegistry("ftp://registry", login=f"ci:{PASSWORD}"),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_report_of_a_mistake_has_no_password(mistake):
    with pytest.raises((ValueError, UsageError)) as caught:
        MISTAKES[mistake]()
    assert PASSWORD not in str(caught.getrepr(style="long", funcargs=True, tbfilter=False, truncate_args=False))
