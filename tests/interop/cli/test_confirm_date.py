"""A real broker starts after a month, and keeps its records until an operator follows the advice of health."""

import json
import re
import time

from confluent_kafka import Producer

from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.served import TIMEOUT_S
from tautolog.core import last_time
from tautolog.core.quorum import notes
from tautolog.core.runtime.node import METADATA_FOLDER

MONTH_MS = 30 * 86_400_000


def test_operator_confirms_the_date_after_a_long_downtime(tmp_path):
    def run(line, code=0):
        result = command(*line.split(), "--bootstrap", served.bootstrap)
        assert result[0] == code, result
        return result[1]

    def advice():
        problems = json.loads(command("cluster", "health", "--json", "--bootstrap", served.bootstrap)[1])["problems"]
        return "".join(problem["advice"] for problem in problems if problem["kind"] == "date-unconfirmed")

    stopped_ms = int(time.time() * 1000) - MONTH_MS
    with Served(tmp_path, {"log.retention.ms": -1}) as served:
        run("topic create orders")
        producer = Producer({"bootstrap.servers": served.bootstrap})
        producer.produce("orders", b"old", timestamp=stopped_ms)
        assert producer.flush(TIMEOUT_S) == 0
        del producer
        served.stop()
        (folder,) = served.data.rglob(METADATA_FOLDER)
        (folder / last_time.FILE_OF_0_14).write_bytes(notes._with_checksum(b"%d" % stopped_ms))
        served.settings |= {"log.retention.ms": MONTH_MS // 2, "log.retention.check.interval.ms": 500}
        served.settings["clock.settle.ms"] = 1
        served.start()
        ask_until(advice)
        assert "nothing was confirmed" in run("cluster confirm-date 2001-02-03", 1)
        assert "old" in run("consume orders")
        run(re.search(r"tautolog (.+?) --bootstrap", advice())[1].replace("YYYY-MM-DD", time.strftime("%Y-%m-%d")))
        ask_until(lambda: "old" not in command("consume", "orders", "--bootstrap", served.bootstrap)[1])
        assert not advice()
