"""What an operator does on a bad day, with the real commands: a worker knows what has happened, or stops and asks."""

from __future__ import annotations

import asyncio
import contextlib
import re
import shlex
import time

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from redis.asyncio import Redis

from support.sizes import sweep
from tautolog.cli.errors import Problem
from tautolog.cli.main import tautolog
from tautolog.testing import simulated
from tautolog.worker import Reject, Worker, WorkerError
from tautolog.worker.group.member import Member

pytestmark = pytest.mark.slow

FIRST = TopicPartition("payments", 0)
KAFKA = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 500}


class Bank:
    """A group whose handler books each payment, which is one letter, and its operator.

    Attributes:
        calls: The payments that the handler has finished.
        stuck, failing: The payments that wait for ever, and those that become dead letters.

    """

    def __init__(self, cluster, url, redis):
        self.bootstrap = cluster.bootstrap
        self.brokers = cluster.brokers
        self.redis = redis
        self.settings = {"store": url, "guarantee": "inbox", "kafka": KAFKA}
        self.options = {}
        self.calls = []
        self.stuck = self.failing = ""
        self.seconds = 0.0

    async def work(self, **settings):
        worker = Worker("bank", bootstrap=self.bootstrap, stop_seconds=1, **self.settings | settings)

        @worker.on("payments", wait_on=ConnectionError, **self.options)
        async def book(payment):
            name = payment.value.decode()
            await asyncio.sleep(self.seconds)
            if name in self.stuck:
                raise ConnectionError
            if name in self.failing:
                raise Reject("a bug")
            if name == ">":
                await worker.send("payments", b"s")
            if self.settings["guarantee"] == "inbox":
                payment.transaction.rpush("entries", name)
            self.calls.append(name)

        await worker.run(lambda _: None)

    async def run(self, seconds=3, **settings):
        """Let a worker run. Return the entries, or why it has stopped."""
        try:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.work(**settings), seconds)
        except WorkerError as error:
            return str(error)
        return b"".join(sorted(await self.redis.lrange("entries", 0, -1))).decode()

    async def send(self, names, partition=0, *, with_ids=False, delay_ms=None, **fields):
        async with AIOKafkaProducer(bootstrap_servers=self.bootstrap) as producer:
            for name in names:
                headers = [("tautolog.id", name.encode())] if with_ids else []
                if delay_ms is not None:
                    headers.append(("tautolog.deliver_at", b"%d" % (time.time() * 1000 + delay_ms)))
                await producer.send_and_wait("payments", name.encode(), partition=partition, headers=headers, **fields)

    async def command(self, line):
        arguments = [*shlex.split(line.removeprefix("tautolog ")), "--bootstrap", self.bootstrap]
        await asyncio.to_thread(tautolog.main, arguments, standalone_mode=False)

    async def reset(self, words, topic="payments"):
        await self.command(f"group reset bank --topic {topic} --to {words}")

    async def reset_with_other_tool(self, offset):
        async with AIOKafkaConsumer(
            bootstrap_servers=self.bootstrap, group_id="bank", enable_auto_commit=False
        ) as consumer:
            consumer.assign([FIRST])
            await consumer.commit({FIRST: offset})

    async def answer(self, stop, number):
        """Run a command that a stop names."""
        for line in re.findall(r"`(tautolog .*?)`", stop)[number].split("; "):
            await self.command(line)

    async def undo(self, names):
        for name in names:
            await self.redis.lrem("entries", 0, name)

    async def backup(self):
        return {key: await self.redis.dump(key) for key in sorted(await self.redis.keys())}

    async def restore(self, backup):
        await self.redis.flushdb()
        for key, value in backup.items():
            if value is not None and b":holder:" not in key:
                await self.redis.restore(key, 0, value)

    async def replace_topic(self):
        await self.command("topic delete payments")
        await self.command("topic create payments --partitions 1")


@contextlib.asynccontextmanager
async def bank_in(world, partitions=1):
    cluster, url = await world.kafka(1, {"payments": partitions}), (await world.redis()).url
    async with Redis.from_url(url) as redis:
        yield Bank(cluster, url, redis)


@pytest.mark.quick
@simulated(seeds=1, faults=())
async def test_skip_needs_a_choice_and_books_no_later_message_again(world):
    async with bank_in(world) as bank:
        bank.stuck = "X"
        await bank.send("aXbc")
        assert await bank.run() == "abc"
        for target in (1, 2):
            with pytest.raises(Problem, match=r"add --keep .* or --again"):
                await bank.reset(target)
        await bank.reset("2 --keep")
        bank.stuck = ""
        assert await bank.run() == "abc"


@pytest.mark.parametrize(("answer", "undone"), [(0, ""), (1, "bc")], ids=["keep", "again"])
@simulated(seeds=1, faults=())
async def test_reset_of_another_tool_stops_the_worker_before_it_joins(world, monkeypatch, answer, undone):
    async with bank_in(world) as bank:
        bank.stuck = "X"
        await bank.send("aXbc")
        await bank.run()
        await bank.undo(undone)
        await bank.reset_with_other_tool(2)
        with monkeypatch.context() as patch:
            patch.setattr(Member, "run", lambda *_: pytest.fail("the worker has joined"))
            stop = await bank.run()
        assert "later messages are finished" in stop
        await bank.answer(stop, answer)
        assert await bank.run() == "abc"


@simulated(seeds=1, faults=())
async def test_other_guarantees_repeat_the_later_messages_after_another_tool_but_not_after_keep(world):
    async with bank_in(world) as bank:
        bank.settings["guarantee"], bank.stuck = "at-least-once", "XY"
        await bank.send("XaYb")
        await bank.run()
        await bank.reset("1 --keep")
        await bank.run()
        await bank.reset_with_other_tool(3)
        await bank.run()
        assert bank.calls == [*"abb"]


@simulated(seeds=1, faults=())
async def test_store_from_before_a_reset_stops_the_worker_until_the_reset_is_repeated(world):
    async with bank_in(world) as bank:
        await bank.send("abcd", with_ids=True)
        await bank.run()
        await bank.undo("cd")
        await bank.reset(2)
        backup = await bank.backup()
        assert await bank.run() == "abcd"
        await bank.restore(backup)
        stop = await bank.run()
        assert re.search(r"older than the last reset.*payments:0 --to 2 --again", stop)
        await bank.answer(stop, 0)
        assert await bank.run() == "abcd"


@pytest.mark.parametrize("is_redriven_first", [True, False])
@simulated(seeds=1, faults=())
async def test_record_and_its_redriven_copy_exclude_each_other_after_a_restore(world, is_redriven_first):
    async with bank_in(world) as bank:
        await bank.send("a")
        await bank.run()
        backup = await bank.backup()
        bank.failing = "b"
        await bank.send("bc")
        assert await bank.run() == "ac"
        bank.failing = ""
        if is_redriven_first:
            await bank.command("dead-letters redrive payments.dead --all")
            assert await bank.run() == "abc"
        await bank.restore(backup)
        assert await bank.run() == "abc"
        if not is_redriven_first:
            await bank.command("dead-letters redrive payments.dead --all")
            assert await bank.run() == "abc"


@simulated(seeds=1, faults=())
async def test_record_and_its_redriven_copy_exclude_each_other_after_the_dead_letter_topic_is_emptied(world):
    async with bank_in(world) as bank:
        bank.failing = "a"
        await bank.send("a")
        await bank.run()
        bank.failing = ""
        await bank.command("dead-letters redrive payments.dead --all")
        assert await bank.run() == "a"
        await bank.command("topic delete payments.dead")
        await bank.command("topic create payments.dead")
        await bank.undo("a")
        await bank.reset("earliest")
        assert await bank.run() == "a"


@simulated(seeds=1, faults=())
async def test_backlog_gets_no_ids_while_the_dead_letter_topic_is_empty(world):
    async with bank_in(world) as bank:
        await bank.send("abc")
        assert await bank.run() == "abc"
        assert await bank.redis.keys("*:ids*") == await bank.redis.keys("*:places:*") == []


@simulated(seeds=1, faults=())
async def test_restore_repeats_delayed_messages_and_a_new_group_does_not(world):
    async with bank_in(world) as bank:
        bank.options = {"delayed": True}
        await bank.send("ab", delay_ms=8000)
        assert await bank.run() == ""
        backup = await bank.backup()
        assert await bank.run(75) == "ab", "finished due records are deleted within a minute"
        await bank.restore(backup)
        assert await bank.run() == "ab"

        await bank.redis.flushdb()
        await bank.command("group delete bank")
        bank.settings["kafka"] = KAFKA | {"auto_offset_reset": "latest"}
        stop = await bank.run()
        assert "delayed messages that may have run" in stop
        await bank.answer(stop, 0)
        assert await bank.run() == ""


@simulated(seeds=1, faults=())
async def test_restored_store_stops_the_worker_if_the_records_are_gone(world):
    async with bank_in(world) as bank:
        await bank.send("a")
        await bank.run()
        backup = await bank.backup()
        await bank.send("bc")
        await bank.run()
        await bank.command("topic delete-records payments --before 2")
        await bank.restore(backup)
        stop = await bank.run()
        assert "Kafka no longer has all those records" in stop
        await bank.answer(stop, 0)
        assert await bank.run() == "ac"


@simulated(seeds=1, faults=())
async def test_skip_right_after_a_restore_does_not_hide_the_lost_effects(world):
    async with bank_in(world) as bank:
        bank.stuck = "X"
        await bank.send("a")
        await bank.run()
        backup = await bank.backup()
        await bank.send("bXc")
        await bank.run()
        await bank.restore(backup)
        await bank.reset("3 --keep")
        bank.stuck = ""
        assert await bank.run() == "abc"


@sweep()
@pytest.mark.parametrize(("words", "entries"), [("2 --again", "ab"), ("latest --keep", "ab"), ("current --keep", "a")])
@simulated(seeds=1, faults=())
async def test_reset_that_happens_to_stay_at_the_commit_accepts_no_loss(world, words, entries):
    """That is what the replay of a day does to a partition without a record on that day."""
    async with bank_in(world) as bank:
        await bank.send("a")
        await bank.run()
        backup = await bank.backup()
        await bank.send("b")
        await bank.run()
        await bank.restore(backup)
        await bank.reset(words)
        assert await bank.run() == entries


@simulated(seeds=1, faults=())
async def test_store_without_effects_only_warns_after_a_restore(world, caplog):
    async with bank_in(world) as bank:
        bank.settings["guarantee"] = "at-least-once"
        await bank.send("a")
        await bank.run()
        backup = await bank.backup()
        await bank.send("b")
        await bank.run()
        await bank.restore(backup)
        await bank.run()
        assert bank.calls == [*"ab"]
        assert "has lost the progress of payments-0 from 1 to 1" in caplog.text


@simulated(seeds=1, faults=())
async def test_worker_with_another_store_does_not_skip_the_rest_of_a_replay(world):
    async with bank_in(world) as bank:
        bank.settings["guarantee"] = "at-least-once"
        await bank.send("abc", with_ids=True, key=b"k")
        await bank.run(store="sqlite:///second.db")
        await bank.reset("earliest")
        bank.stuck = "b"
        await bank.run(store="sqlite:///first.db")
        bank.stuck = ""
        await bank.run(store="sqlite:///second.db")
        assert bank.calls == [*"abcabc"]


@sweep(each=["fault"])
@pytest.mark.parametrize(
    ("guarantee", "fault"), [("at-least-once", "pause"), ("transactional", "pause"), ("at-least-once", "cut")]
)
@simulated(seeds=1, faults=())
async def test_worker_that_has_missed_a_reset_does_not_undo_it(world, guarantee, fault):
    async with bank_in(world) as bank:
        bank.settings["guarantee"], bank.seconds = guarantee, 0.05 if fault == "pause" else 6
        await bank.send("abcdef", key=b"k")
        old = world.host("old").run(bank.work)
        assert await world.until(lambda: len(bank.calls) >= 2, 20)
        if fault == "pause":
            old.pause()
        else:
            old.cut_off(*bank.brokers)
        await asyncio.sleep(8)
        await bank.reset("earliest --again")
        bank.stuck, bank.seconds = "a", 0
        await bank.run()
        old.resume()
        await asyncio.sleep(0.3 if fault == "pause" else 25)
        old.kill()
        bank.stuck = ""
        bank.calls.clear()
        await bank.run(25)
        assert bank.calls == [*"abcdef"]


@simulated(seeds=1, faults=())
async def test_crash_while_a_reset_is_applied_and_a_second_reset_double_no_duplicate(world, monkeypatch):
    async def refuse(*_):
        raise WorkerError("the worker ends between its save and its commit")

    async with bank_in(world, partitions=3) as bank:
        for partition, names in enumerate(["aba", "cdc", "efe"]):
            await bank.send(names, partition, with_ids=True, key=b"k")
        await bank.run()
        await bank.undo("bd")
        await bank.reset(1, "payments:0 --topic payments:1")
        with monkeypatch.context() as patch:
            patch.setattr(Member, "commit", refuse)
            assert "between its save and its commit" in await bank.run()
        await bank.undo("f")
        await bank.reset(1, "payments:2")
        assert await bank.run() == "abcdef"


@simulated(seeds=1, faults=())
async def test_replay_of_a_worker_that_sends_needs_same_ids(world):
    async with bank_in(world) as bank:
        bank.settings["guarantee"] = "at-least-once"
        await bank.send(">")
        await bank.run()
        with pytest.raises(Problem, match=r"skip each unchanged record.*--same-ids.*new group"):
            await bank.reset("earliest")
        await bank.reset("earliest --same-ids")
        with pytest.raises(Problem, match="--same-ids"):
            await bank.reset(1)
        await bank.run()
        assert sorted(bank.calls) == [*">>ss"]


@pytest.mark.parametrize(("answer", "entries"), [(0, "abc"), (1, "aabbc")], ids=["old", "new"])
@simulated(seeds=1, faults=())
async def test_replaced_topic_with_old_records_needs_an_answer(world, monkeypatch, answer, entries):
    async with bank_in(world) as bank:
        bank.options = {"id": lambda payment: payment.value}
        written_ms = int(time.time() * 1000)
        await bank.send("ab")
        await bank.run()
        await bank.replace_topic()
        await bank.send("abc", timestamp_ms=written_ms)
        stop = await bank.run()
        assert "was replaced" in stop
        with monkeypatch.context() as patch:
            patch.setattr(Member, "run", lambda *_: pytest.fail("the worker has joined"))
            assert await bank.run() == stop
        await bank.answer(stop, answer)
        assert await bank.run() == entries


@simulated(seeds=1, faults=())
async def test_new_topic_with_new_records_runs_and_a_later_skip_is_no_answer(world):
    async with bank_in(world) as bank:
        bank.options = {"id": lambda payment: payment.value}
        await bank.send("ab")
        await bank.run()
        await bank.replace_topic()
        await bank.send("a")
        assert await bank.run() == "aab"
        await bank.send("Xb")
        await bank.reset("2 --keep")
        assert await bank.run() == "aabb"


@simulated(seeds=1, faults=())
async def test_restored_topic_keeps_its_ids_after_a_topic_in_between(world):
    async with bank_in(world) as bank:
        bank.options = {"id": lambda payment: payment.value}
        written_ms = int(time.time() * 1000)
        await bank.send("ab")
        await bank.run()
        await bank.replace_topic()
        await bank.send("c")
        assert await bank.run() == "abc"
        await bank.replace_topic()
        await bank.send("abd", timestamp_ms=written_ms)
        await bank.answer(await bank.run(), 0)
        assert await bank.run() == "abcd"


@simulated(seeds=1, faults=())
async def test_restored_topic_does_not_get_the_ids_that_it_had_begun_to_reuse(world):
    async with bank_in(world) as bank:
        bank.options = {"id": lambda payment: payment.value}
        await bank.send("ab")
        await bank.run()
        await bank.replace_topic()
        written_ms = int(time.time() * 1000)
        await bank.send("a")
        assert await bank.run() == "aab"
        await bank.replace_topic()
        await bank.send("ab", timestamp_ms=written_ms)
        await bank.answer(await bank.run(), 0)
        assert await bank.run() == "aabb"


@simulated(seeds=1, faults=())
async def test_answer_before_a_question_counts_after_a_worker_has_opened_the_new_topic(world):
    async with bank_in(world) as bank:
        bank.options = {"id": lambda payment: payment.value}
        await bank.send("ab")
        await bank.run()
        await bank.replace_topic()
        await bank.run()
        await bank.send("abc")
        await bank.reset("earliest --ids old")
        assert await bank.run() == "abc"


async def stop_in_a_new_topic(bank):
    """Return the question of a worker that has booked "b" of a new topic, beyond its commit."""
    bank.options = {"id": lambda payment: "a" if payment.value == b"a" else None}  # a reset forgets automatic ids
    bank.stuck, written_ms = "X", int(time.time() * 1000)
    await bank.send("a")
    await bank.run()
    await bank.replace_topic()
    await bank.send("Xb")
    assert await bank.run() == "ab"
    await bank.send("c", timestamp_ms=written_ms)
    return await bank.run()


@pytest.mark.parametrize("answer", [0, 1], ids=["old", "new"])
@simulated(seeds=1, faults=())
async def test_answer_about_a_replaced_topic_repeats_no_message_of_the_new_one(world, answer):
    async with bank_in(world) as bank:
        stop = await stop_in_a_new_topic(bank)
        for _ in range(2):
            await bank.answer(stop, answer)
            assert await bank.run() == "abc"


@pytest.mark.parametrize("answer", [0, 1], ids=["old", "new"])
@simulated(seeds=1, faults=())
async def test_answer_about_a_replaced_topic_leaves_an_earlier_replay_in_force(world, answer):
    async with bank_in(world) as bank:
        stop = await stop_in_a_new_topic(bank)
        await bank.undo("b")
        await bank.reset("earliest --again")
        await bank.answer(stop, answer)
        assert await bank.run() == "abc"
