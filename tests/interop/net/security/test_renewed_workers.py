"""A worker outlives its certificate and its password, whose files an operator renews."""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest
from aiokafka.errors import KafkaError

from support.wire.secured import PASSWORD
from support.workers import QUICK, running, until
from tautolog.cli.workers import work_launch
from tautolog.cli.workers.work_credentials import CredentialFiles
from tautolog.client import configs as client_config
from tautolog.client.protocol import METADATA
from tautolog.worker import Worker
from tautolog.worker.connections import kafka
from tautolog.worker.connections.cluster import ONLY_BROKERS
from tautolog.worker.connections.connection import Address, BrokerConnection
from tautolog.worker.connections.credentials import CREDENTIALS
from tautolog.worker.settings import DEFAULTS
from tautolog.worker.worker import options_of


class Files:
    """The files of a client, with a certificate or with a password."""

    def __init__(self, secured, folder, listener):
        self.secured = secured
        self.listener = listener
        self.address = Address("127.0.0.1", secured.ports[listener])
        self.config = folder / "client.properties"
        self.certificate = folder / "client.pem"

    def write(self, *, is_valid):
        shutil.copy(self.secured.issuer["ann" if is_valid else "expired"], self.certificate)
        config = self.secured.client_config(self.listener, password=PASSWORD if is_valid else "outdated")
        if self.listener == "SSL":
            config |= dict.fromkeys(("ssl.certificate.location", "ssl.key.location"), self.certificate)
        self.config.write_text("".join(f"{name}={value}\n" for name, value in config.items()))

    def worker(self, **options):
        worker = Worker(f"renewed-{self.listener}", store="memory:", kafka=QUICK, **options)
        unset = dict.fromkeys(("log_level", "supervisor", "bootstrap", "guarantee", "store", "scale", "metrics"))
        with patch.object(work_launch, "run"), patch.object(work_launch, "logs"):
            work_launch.launch(lambda: [worker], [], command_config=self.config, status=False, **unset)
        return worker

    async def connect(self, worker):
        with closing(BrokerConnection(self.address, DEFAULTS | options_of(worker).kafka)) as connection:
            await connection.ask(METADATA, ONLY_BROKERS, 60)


@pytest.fixture(params=["SSL", "SASL_SSL"])
def files(request, secured, tmp_path):
    return Files(secured, tmp_path, request.param)


def test_refused_worker_reads_its_files_again(files):
    files.write(is_valid=False)
    worker = files.worker(guarantee="transactional")
    topic, copies = f"renewed-{files.listener}", []
    worker.on(topic)(lambda order: order.transaction.send(f"{topic}-copies", order.value))
    worker.on(f"{topic}-copies")(copies.append)

    async def scenario():
        with pytest.raises(KafkaError):
            await files.connect(worker)
        files.write(is_valid=True)
        async with running(worker):
            await worker.send(topic, b"tea")
            await until(lambda: copies)

    asyncio.run(scenario())


def test_worker_keeps_credentials_that_work(files):
    files.write(is_valid=True)
    worker = files.worker()
    files.write(is_valid=False)
    asyncio.run(files.connect(worker))


def test_worker_takes_no_credentials_that_are_refused_too(files, caplog):
    files.write(is_valid=False)
    worker = files.worker()
    credentials = options_of(worker).kafka[CREDENTIALS]
    first = credentials.current
    for certificate in (b"half of a file", Path(files.secured.issuer["stranger"]).read_bytes()):
        files.certificate.write_bytes(certificate)
        files.config.write_text(files.config.read_text().replace("outdated", "a typo"))
        with pytest.raises(KafkaError):
            asyncio.run(files.connect(worker))
        assert credentials.current is first
    assert ("cannot read them again" in caplog.text) == (files.listener == "SSL")


def test_transactional_producer_renews_its_credentials_when_no_other_connection_does(files):
    files.write(is_valid=False)
    settings = options_of(files.worker()).kafka
    credentials = settings[CREDENTIALS]
    outdated = credentials.current
    files.write(is_valid=True)

    async def scenario():
        producer = await kafka.started(kafka.producer(str(files.address), settings, f"renewed-{files.listener}"))
        credentials.current = outdated  # as if they had expired only now
        for connection in list(producer.client._conns.values()):
            connection.close()
        async with asyncio.timeout(30), producer.transaction():
            await producer.send_and_wait("renewed-producers", b"tea")
        await producer.stop()

    asyncio.run(scenario())
    assert credentials.current is not outdated


def test_changed_file_cannot_switch_security_off(files):
    files.write(is_valid=True)
    credentials = CredentialFiles(files.config, client_config.read(files.config))
    first = credentials.latest
    files.config.write_text("security.protocol=PLAINTEXT\n")
    assert credentials.read() is first
