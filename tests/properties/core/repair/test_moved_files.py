"""An operator moves any files of a sole replica's log away, and puts them back later as the broker advises."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from support.draws import drawn
from support.sizes import size
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.log.corruption import aside
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.records.record import records
from tautolog.sim import requests

pytestmark = pytest.mark.slow


class Operator:
    """Runs one broker, and knows which records it must have. A record is a pair of its offset and its unique value."""

    def __init__(self, draws):
        self.draws = draws
        self.world = DamagedCluster(brokers=1)
        self.process = self.world.processes[1]
        self.disk = self.process.disk
        self.folder = self.world.log(1).folder
        self.written = 0
        self.undeleted = set()
        """The acknowledged records that DeleteRecords has not reached."""
        self.served = set()
        """Those of them that must be in the log when all files are back."""
        self.away = {}
        self.has_given_up = False
        self.is_exempt = False
        """Whether the operator has moved files from both before and after `give-up`, which may have the same names."""

    @property
    def leads(self):
        return self.world.leader("t", 0) == 1

    def write(self):
        if self.leads:
            values = [b"%d" % (self.written + number) for number in range(1 + self.draws.below(2))]
            self.written += len(values)
            acknowledged = set(enumerate(values, self.world.write(*((b"k", value) for value in values))))
            self.undeleted |= acknowledged
            self.served |= acknowledged

    def roll_and_write(self):
        active = self.world.log(1).local.active
        if self.leads and active is not None and active.size:
            self.world.roll(1)
        self.write()

    def delete_records(self):
        log = self.world.log(1)
        if self.leads:
            offset = min(log.start_offset + 1 + self.draws.below(4), log.end_offset)
            self.draws.detail(f"below {offset}")
            response = self.world.ask(1, requests.delete_records("t", offset), 2)
            assert response.topics[0].partitions[0].error_code == 0
            self.undeleted = {record for record in self.undeleted if record[0] >= offset}
            self.served &= self.undeleted

    def give_up(self):
        if not self.leads:
            self.world.ask(1, ElectLeadersRequest(UNCLEAN, None), 2)
            assert self.world.run(3000, lambda: self.leads)
            self.has_given_up = True
            self.served = {record for record in self.served if record[0] < self.world.log(1).end_offset}

    def restart(self, meanwhile=lambda: None):
        self.world.run(1000)  # the manifest does not know the records of the last moments
        if self.draws.choose("end", ["stop", "kill"]) == "stop":
            self.process.stop()
        else:
            self.process.kill()
        meanwhile()
        self.draws.detail(f"files: {[name.lstrip('0') for name in self.disk.list(self.folder)]}")
        self.process.start()
        assert self.world.run(20_000, lambda: self.process.ready)
        self.world.run(1000)
        self.check()

    def move_files(self):
        def move():
            paths = [f"{self.folder}/{name}" for name in self.disk.list(self.folder)]
            kind = self.draws.choose("moved", ["all segments", "some segments", "some files"])
            if kind != "some files":
                paths = [path for path in paths if path.endswith(".log")]
            for path in paths:
                if path not in self.away and (kind == "all segments" or self.draws.below(2)):
                    self.away[path] = self.content(path)
                    self.disk.remove(path)

        self.is_exempt |= self.has_given_up and bool(self.away)
        self.restart(move)

    def return_some_files(self):
        self.restart(lambda: self.put_back([path for path in self.away if self.draws.below(2)]))

    def return_all_files(self):
        self.restart(lambda: self.put_back(list(self.away)))

    def put_back(self, paths):
        for path in paths:
            if not self.disk.size(path):  # a returned file replaces only an empty one
                is_appended = path.endswith((".log", "index"))
                write = self.disk.append if is_appended else self.disk.replace
                write(path, self.away.pop(path))

    def records_in(self, folder):
        return records_of({path: self.content(path) for path in aside.files(self.disk, folder)})

    def content(self, path):
        return bytes(self.disk.read(path, 0, self.disk.size(path)))

    def check(self):
        in_log = self.records_in(self.folder)
        entries = {entry: self.records_in(entry.folder) & self.undeleted for entry in aside.entries(self.disk)}
        moved = records_of(self.away)
        assert not self.undeleted.difference(in_log, moved, *entries.values()), "a last copy is deleted"

        for entry, kept in entries.items():
            assert entry.acknowledged or kept <= in_log, f"the last copy passes for a leftover: {entry}"
        health = " ".join(self.world.problems(1))
        assert "no file had them" not in health

        if not self.is_exempt and not any(path.endswith(".log") for path in self.away):
            assert self.leads
            assert all(offset in self.world.fetch(offset)[1] for offset, _ in self.served)
            assert self.served <= in_log
            assert self.has_given_up or not health


def records_of(files):
    segments = [content for path, content in files.items() if path.endswith(".log")]
    return {(record.offset, bytes(record.value)) for content in segments for record in records(content)}


@drawn(size(12, 200))
def test_no_last_copy_is_deleted_and_returned_files_are_read(draws):
    operator = Operator(draws)
    for _ in range(3):
        operator.roll_and_write()
        operator.write()
    operator.delete_records()
    operator.restart()
    operator.move_files()
    steps = {
        operator.write: 3,
        operator.roll_and_write: 2,
        operator.delete_records: 1,
        operator.give_up: 3,
        operator.restart: 1,
        operator.move_files: 1,
        operator.return_some_files: 1,
        operator.return_all_files: 1,
    }
    for step in draws.steps(10, steps):
        step()
    draws.step("return all files")
    operator.return_all_files()
