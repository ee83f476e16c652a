"""A year of a cluster in five minutes, or in half an hour at night, with real processes, real full disks, and clients all the time.

The events of the year follow each other at equal distances. In between nothing is wrong, so `cluster health` must be green.
Run it with `-s` to watch it.
"""

import subprocess
import time
from contextlib import ExitStack
from functools import partial
from statistics import median

import pytest
from tools.releases import COMMITS

from support.command import command
from support.released import released_command
from support.sizes import needs_minutes, size
from support.storage import disks
from support.year.operator import Administrator
from support.year.site import FOUNDERS, IMBALANCE_S, Deployment
from support.year.traffic import KEYS, Feed, Recording, line
from tautolog.local.load.clients import PRODUCING
from tautolog.local.python import TAUTOLOG

pytestmark = pytest.mark.slow

YEAR_S = size(0, 1800)
CALM_S = IMBALANCE_S + size(3, 5)
"""The shortest time between two events. A broker that has just returned needs it to lead its partitions again."""
LAST_RELEASE = COMMITS[-1]
SESSION_S = 9
"""The default of `broker.session.timeout.ms`."""
RETRY_S = PRODUCING["request_timeout_ms"] / 1000
ELECTION_S = 3
"""The defaults of `controller.quorum.fetch.timeout.ms` and `controller.quorum.election.timeout.ms`."""
FAULT_S = size(SESSION_S + 2, 2 * SESSION_S)
ARCHIVE = "".join(map(line, range(6000)))
"""Records that are written once and then lie in old segments."""
SEGMENT = 1 << 20
TOPICS = {
    "archive": (1, "retention.ms=-1"),
    "recent": (2, f"retention.bytes={SEGMENT}"),
    "compacted": (2, "cleanup.policy=compact"),
}


def upgrade(site, operator, node):
    site.stop(node)
    operator.stays_red(2, node)
    site.launch(node).await_ready()


def replace_disk(site, operator, node):
    site.kill(node)
    operator.stays_red(FAULT_S, node)
    site.new_disk(node)
    site.launch(node).await_ready()


def replace_each_disk(site, operator):
    """Each disk dies as soon as `cluster health` is green. If that is too early, the cluster loses its majority or records."""
    for node in FOUNDERS:
        operator.note(f"the disk of broker {node} dies")
        replace_disk(site, operator, node)
        operator.turns_green()


def add_broker(site, operator, node):
    site.new_disk(node)
    site.launch(node).await_ready()
    operator.do("cluster", "balance", "--throttle", "2MB")
    assert any(partition["leader"] == node for partition in operator.partitions())


def fill_disk(site, operator, node):
    assert any(partition["leader"] == node for partition in operator.partitions())
    with site.disks[node].kept_full():
        operator.turns_red()
        operator.stays_red(FAULT_S, node)


def fill_disk_of_controller(site, operator):
    fill_disk(site, operator, operator.controller())


def flip_a_byte(path):
    """Damage the middle of a file. Return what it had before."""
    whole = path.read_bytes()
    with path.open("r+b") as file:
        file.seek(len(whole) // 2)
        file.write(bytes([whole[len(whole) // 2] ^ 0x10]))
    return whole


def damage(site, operator):
    """A consumer finds the damage of the leader. Nobody reads the follower, so only the background check can find that one."""
    operator.ask("cluster", "config", f"log.scrub.interval.ms={size(5000, 60_000)}")
    (archive,) = operator.partitions("archive")
    follower = next(node for node in archive["replicas"] if node != archive["leader"])
    paths = [site.segments(archive["leader"], "archive", 0)[0], site.segments(follower, "archive", 0)[1]]
    before = [flip_a_byte(path) for path in paths]
    assert operator.ask("consume", "archive", "--format", r"%k:%s\n") == ARCHIVE
    operator.until(lambda: [path.read_bytes() for path in paths] == before, "both segments are repaired")


def pause_controller(site, operator):
    node = operator.controller()
    began = time.monotonic()
    site.pause(node, paused=True)
    operator.stays_red(FAULT_S, node)
    site.pause(node, paused=False)
    site.without_controller = began - 2, began + ELECTION_S  # a send that began just before is held up, too


def crash(site, operator, node):
    site.kill(node)
    operator.stays_red(FAULT_S, node)
    site.launch(node).await_ready()


def retire(site, operator, node, successor):
    operator.do("cluster", "voters", "add", str(successor))
    operator.do("cluster", "drain", str(node), "--throttle", "2MB")
    site.stop(node)
    operator.ask("cluster", "remove", node)


EVENTS = {
    **{f"broker {node} is upgraded": partial(upgrade, node=node) for node in FOUNDERS},
    "each disk is replaced": replace_each_disk,
    "broker 4 is added": partial(add_broker, node=4),
    "the disk of the controller fills up": fill_disk_of_controller,
    "two segments are damaged": damage,
    "broker 5 is added": partial(add_broker, node=5),
    "the disk of broker 5 fills up": partial(fill_disk, node=5),
    "broker 3 is retired": partial(retire, node=3, successor=4),
    "the controller stands still": pause_controller,
    "the disk of broker 4 is replaced": partial(replace_disk, node=4),
    "broker 5 crashes": partial(crash, node=5),
}


@pytest.fixture
def last_release():
    """The command that runs the last release."""
    return released_command(LAST_RELEASE)


def found(site, operator, program):
    for node in FOUNDERS:
        site.new_disk(node)
    for broker in [site.launch(node, program) for node in FOUNDERS]:
        broker.await_ready()
    for topic, (partitions, config) in TOPICS.items():
        configs = ("--config", config, "--config", f"segment.bytes={SEGMENT}")
        operator.ask("topic", "create", topic, "--partitions", partitions, *configs)
    assert command("produce", "archive", "--key-separator", ":", "--bootstrap", site.bootstrap, stdin=ARCHIVE)[0] == 0
    operator.note("the cluster runs the last release")


def live(site, operator):
    begin = time.monotonic()
    for number, (text, event) in enumerate(EVENTS.items(), 1):
        operator.stays_green(max(CALM_S, begin + YEAR_S * number / (len(EVENTS) + 1) - time.monotonic()))
        operator.note(text)
        event(site, operator)
        operator.turns_green()
    operator.stays_green(max(CALM_S, begin + YEAR_S - time.monotonic()))


def check_pauses(site, operator, recording):
    """If the controller itself stands still, the session of its broker begins only when another controller is elected."""
    ends = [at for at, _ in operator.diary[1:]] + [time.monotonic()]
    slow = recording.slow_sends(1)
    for (begin, text), end in zip(operator.diary, ends, strict=True):
        if durations := [duration for at, duration in slow if begin <= at < end]:
            operator.say(f"longest send after '{text}': {max(durations):.1f} s")
    first, last = site.without_controller
    for at, duration in slow:
        assert duration < SESSION_S + RETRY_S + (ELECTION_S if first < at < last else 0)


def check_records(operator, recent, compacted):
    def lines(topic):
        return operator.ask("consume", topic, "--format", r"%k:%s\n").splitlines(keepends=True)

    assert "".join(lines("archive")) == ARCHIVE
    kept = lines("recent")
    assert set(kept) >= set(map(line, range(recent - 1000, recent)))
    assert (
        len(set(kept)) == len(kept) < 6000
    )  # for each partition: the retention, a segment more, and what came since the check
    kept = lines("compacted")
    newest = {text.partition(":")[0]: text for text in kept}
    assert set(newest.values()) == set(map(line, range(compacted - KEYS, compacted)))
    assert len(kept) < 6000


def check_usage(site, operator):
    """Brokers 1 and 2 run since their new disks. Their last quarter is compared with their second, because the first warms up.

    A leak raises the least memory of a quarter. Above that is what the C library keeps for some seconds after a burst.
    """
    for node in (1, 2):
        samples = site.usage[node, site.running[node].pid]
        quarter = len(samples) // 4
        early, late = samples[quarter : 2 * quarter], samples[-quarter:]
        memory = [min(sample.resident_mb for sample in part) for part in (early, late)]
        others = [median(sample.other_descriptors for sample in part) for part in (early, late)]
        operator.say(f"broker {node}: {memory[0]:.1f} then {memory[1]:.1f} MB")
        operator.say(f"broker {node}: {others[0]:g} then {others[1]:g} descriptors outside of its data directory")
        course = " ".join(f"{one.at - operator.diary[0][0]:.0f}s:{one.resident_mb:.1f}" for one in samples[::3])
        assert memory[1] < 1.05 * memory[0], f"broker {node} grows (MB): {course}"
        assert min(sample.leaked_files for sample in late) == 0  # a sync or a read may hold a deleted file briefly
        assert others[1] < others[0] + 10  # it may be the controller now, to which each other node connects


@needs_minutes(35)
def test_year(tmp_path, last_release):
    if why := disks.missing():
        pytest.skip(why)
    with ExitStack() as stack:
        site = stack.enter_context(Deployment(tmp_path))
        operator = Administrator(site)
        found(site, operator, last_release)
        recording = stack.enter_context(Recording(site.bootstrap, tmp_path / "history.jsonl"))
        feeds = [stack.enter_context(Feed(site.bootstrap, topic)) for topic in ("recent", "compacted")]
        live(site, operator)

        partitions = operator.partitions()
        assert [one["leader"] for one in partitions] == [one["replicas"][0] for one in partitions]
        assert [node["node"] for node in operator.voters()] == [1, 2, 4]
        sent = [feed.finish() for feed in feeds]
        code, report = recording.finish()
        operator.say(report["counts"])
        assert (code, report["counts"]["unknown"]) == (0, 0), report
        with ExitStack() as checks:  # after so long a time, one failure must not hide the others
            checks.callback(check_usage, site, operator)
            checks.callback(check_pauses, site, operator, recording)
            checks.callback(check_records, operator, *sent)
        for node in list(site.running):
            site.stop(node)
            checked = subprocess.run(
                [*site.disks[node].prefix, *TAUTOLOG, "fsck", tmp_path / str(node) / "data"], check=False
            )
            assert checked.returncode == 0
