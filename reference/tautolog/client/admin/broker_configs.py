"""Lists the configs of running brokers, and changes them with checks that a broker does not make itself."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Sequence
from typing import Final

from tautolog.client.admin import configs
from tautolog.client.admin.configs import Changes, Config
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import Link
from tautolog.common.passwords import has_value, only_name
from tautolog.core.configs import min_insync
from tautolog.core.configs.definitions import base_name
from tautolog.core.configs.throttles import DIRECTORY_RATE, RATES
from tautolog.core.metadata import displaced

_UNLISTED: Final = (
    *RATES,
    min_insync.AUTO,
    "clock.confirmed.ms",
    "log.damage.discard",
    "log.removals.paused",
    "old.single.replicas.confirmed",
    "log.scrub.bytes.per.second",
    "log.scrub.interval.ms",
    displaced.ENABLE,
    displaced.RATE,
    displaced.MAX_MOVES,
    DIRECTORY_RATE,
)
"""A broker lists these configs only while they are set, or to a request that names them."""


def listed(link: Link, node_id: int | None, names: Sequence[str], *, defaults: bool) -> list[tuple[int, str, Config]]:
    """Return the configs of one broker or of each. Without `names` or `defaults`, leave out those that nobody has set."""
    rows = []
    follows_replicas = False
    for broker in _brokers(link, node_id):
        found = configs.of_broker(link, broker)
        _check_names(names, found)
        if unlisted := [name for name in names if name not in found]:
            found |= configs.of_broker(link, broker, unlisted)
        follows_replicas |= min_insync.is_auto({name: config.value or "" for name, config in found.items()})
        rows += [
            (broker, name, one)
            for name, one in sorted(found.items())
            if (name in names if names else defaults or one.source != "default")
        ]
    shown = {name: config for _, name, config in rows}
    for name in names:
        if name not in shown:
            link.cluster.warn(f"{name} is not set")
        elif name == min_insync.MIN_INSYNC and follows_replicas and shown[name].source == "default":
            link.cluster.warn(
                f"this is the {name} of a new topic: while {min_insync.AUTO} is true, it is 2 for a partition with "
                "three or more replicas, and otherwise 1"
            )
    return rows


def change(link: Link, node_id: int | None, changes: Changes, *, check_names: bool, dry_run: bool) -> None:
    """Change the configs of one broker, or the defaults of the cluster. A value for one broker wins over such a default."""
    now = {broker: configs.of_broker(link, broker) for broker in _brokers(link, node_id)}
    own = configs.of_broker(link, None) if node_id is None else now[node_id]
    level = "cluster" if node_id is None else "broker"
    for name, value in changes.items():
        if value is None and (name not in own or own[name].source != level):
            place = "the cluster" if node_id is None else f"broker {node_id}"
            raise Failed(f"{name} is not set for {place}; to see its source, run: tautolog cluster config {name}")
    if check_names:  # a broker stores any name, so a typing error would have no effect and no message
        known = {name for found in now.values() for name in found}
        _check_names([name for name, value in changes.items() if value is not None], known, "; --force sets it anyway")
    configs.change_broker(link, node_id, changes, validate_only=dry_run)
    for broker, found in now.items() if node_id is None else ():
        for name in changes:
            if name in found and found[name].source == "broker":
                link.cluster.warn(
                    f"broker {broker} keeps its own {name}; remove it with --broker {broker} --delete {name}"
                )


def _brokers(link: Link, node_id: int | None) -> list[int]:
    running = sorted(broker.node_id for broker in link.metadata([]).brokers)
    if node_id is not None and node_id not in running:
        raise Failed(f"broker {node_id} is not running in {link.cluster}; see tautolog cluster")
    return running if node_id is None else [node_id]


def _check_names(names: Sequence[str], known: Collection[str], advice: str = "") -> None:
    for name in names:
        if name not in known and base_name(name) not in known and name not in _UNLISTED:
            similar = "".join(f" (similar: {one})" for one in difflib.get_close_matches(name, known, 1))
            shown = only_name(name) if has_value(name) else name
            raise InvalidInput(f"the brokers have no config {shown}{similar}{advice}")
