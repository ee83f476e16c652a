"""A start deletes nothing only because a config of the last start was forgotten.

An operator starts a broker with `--set log.retention.ms=-1`, and some months later without it. The default is a week, so the first round
of retention would delete all older records.

Therefore a node notes the configs of its start that keep more than their defaults. If a later start does not name such a config, the
noted value stays in force, and health warns. Any value that is given ends this, also the default itself.

One config can have several names, and Kafka's server.properties has `log.retention.hours=168`. If the last start had that line too, and
overrode it, it is no new choice. Nor is a line of the config file that `--set` has overridden with the same name (`OVERRIDDEN`).

A release before data version 5 has noted nothing. But it would have deleted records that have expired long ago, unless it had a longer
retention. So if its log has such records, and no retention is given, the node keeps all records until one is.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import chain
from typing import Final

from tautolog.core.configs import definitions
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Source
from tautolog.core.configs.effective import log_config
from tautolog.core.log.log import Log
from tautolog.core.log.retention.expiry import newest_ms
from tautolog.core.quorum import notes
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.runtime import Runtime

FILE: Final = "kept-configs"
KIND: Final = "config-forgotten"
OVERRIDDEN: Final = "config.file.overridden"
"""The lines of the config file that the command line overrides, as a JSON object. `tautolog serve` sets it."""
_FOR_EVER: Final = 2**63
_LONG_AGO_MS: Final = 86_400_000
_RETENTION: Final = "log.retention.ms", "log.retention.minutes", "log.retention.hours"


def _retention_ms(config: BrokerConfig) -> int:
    retention_ms = log_config(config, {}).retention_ms
    return _FOR_EVER if retention_ms < 0 else retention_ms


def _time(name: str) -> Mapping[tuple[str, ...], Callable[[BrokerConfig], int]]:
    return {(name,): lambda config: config.get_int(name)}


_KEEPS: Final[Mapping[tuple[str, ...], Callable[[BrokerConfig], int]]] = {
    _RETENTION: _retention_ms,
    ("log.cleanup.policy",): lambda config: "delete" not in config.get_list("log.cleanup.policy"),
    ("log.cleaner.enable",): lambda config: not config.get_bool("log.cleaner.enable"),
    **_time("log.cleaner.delete.retention.ms"),
    **_time("log.cleaner.min.compaction.lag.ms"),
    **_time("offsets.retention.minutes"),
    **_time("producer.id.expiration.ms"),
    **_time("transactional.id.expiration.ms"),
}
"""The names of each config whose default can delete something, and how much a value keeps. The limits in bytes are off by default."""


NAMES: Final = frozenset(chain.from_iterable(_KEEPS))


def _overridden(settings: Mapping[str, str]) -> dict[str, str]:
    with suppress(ValueError, TypeError):
        return dict(json.loads(settings.get(OVERRIDDEN, "")))
    return {}


class ForgottenConfigs:
    """The configs that one node keeps from its last start."""

    def __init__(self, runtime: Runtime, config: BrokerConfig) -> None:
        self._runtime = runtime
        self._config = config
        self._kept: dict[str, str] = {}
        self._noted: dict[str, str] = {}
        runtime.problems.watch(self._problems)

    def start(self) -> None:
        """Put the forgotten values in force, before anything can expire. Raises `StorageError` if the note cannot be read."""
        runtime = self._runtime
        last: dict[str, str] = json.loads(notes.load(runtime.small_files, FILE) or "{}")
        given, noted = dict(self._config.all_layers())[Source.STATIC_BROKER], dict[str, str]()
        was_overridden, overridden = _overridden(last), _overridden(given)
        for names, keeps in _KEEPS.items():
            values = {name: given[name] for name in names if name in given}
            before = {name: last[name] for name in names if name in last}
            old_lines = {name: text for name, text in values.items() if was_overridden.get(name) == text}
            chosen = {name: text for name, text in values.items() if name in overridden or name not in old_lines}
            if chosen.items() < before.items() and keeps(BrokerConfig(before)) > keeps(BrokerConfig(values)):
                self._kept |= {name: text for name, text in before.items() if name not in chosen}
                values, overridden = before, old_lines | overridden
            overrides = len(values) > 1 or not overridden.keys().isdisjoint(values)
            if overrides or (values and keeps(BrokerConfig(values)) > keeps(BrokerConfig({}))):
                noted |= values
        self._noted = last
        self._keep(noted | ({OVERRIDDEN: json.dumps(overridden)} if overridden else {}))

    def opened(self, log: Log, topic_configs: Mapping[str, str]) -> bool:
        """Look at a log that was just opened. Return whether the configs have changed."""
        if not _is_unlisted(log) or not log.config.deletes or "retention.ms" in topic_configs:
            return False
        layers = (layer for source, layer in self._config.all_layers() if source is not Source.DEFAULT)
        if any(name in layer for layer in layers for name in _RETENTION):
            return False
        with suppress(StorageError):  # then retention cannot read its age either
            if newest_ms(log.segments[0]) < self._runtime.now.wall_ms - log.config.retention_ms - _LONG_AGO_MS:
                text = "has records that the default retention would have deleted before the upgrade"
                self._runtime.report(
                    "warning",
                    f"{log.folder} {text}, so the previous run may have had a longer retention; keeping all records for now; set log.retention.ms to the retention that you want",
                )
                self._kept[_RETENTION[0]] = "-1"
                self._keep(self._noted | {_RETENTION[0]: "-1"})
                return True
        return False

    def _keep(self, noted: dict[str, str]) -> None:
        runtime = self._runtime
        self._config.keep(self._kept)
        for problem in self._problems():
            runtime.report("warning", f"this node {problem.text}; {problem.advice}")
        if noted != self._noted:
            self._noted = noted
            try:
                notes.save(runtime.small_files, FILE, json.dumps(noted))
            except StorageError as error:  # a broker with a full disk must start, so that its operator can make room
                runtime.report(
                    "warning", f"the current configs could not be saved for the next startup: {error}; check the disk"
                )

    def _problems(self) -> Iterator[OwnProblem]:
        layers = dict(self._config.all_layers())
        at_run_time = {*layers[Source.DYNAMIC_BROKER], *layers[Source.DYNAMIC_DEFAULT_BROKER]}
        for names in _KEEPS:
            kept = next((f"{name}={self._kept[name]}" for name in names if name in self._kept), None)
            if kept is not None and at_run_time.isdisjoint(names):
                text = f"was started without {kept}, but keeps this earlier value, because it would otherwise delete more records"
                advice = f"restart it with an explicit value: --set {kept}"
                if definitions.broker()[names[0]].mode != "static":
                    advice += f"; or run: tautolog cluster config {names[0]}=VALUE"
                yield OwnProblem(KIND, text, advice)


def _is_unlisted(log: Log) -> bool:
    """Whether the log has records, and its checkpoint is from before data version 5, which began to list the segments."""
    checkpoint = log.checkpoints.written
    return log.start_offset < checkpoint.recovery_point and bool(log.size_bytes) and not checkpoint.segments
