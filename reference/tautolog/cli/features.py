"""`tautolog features`: show and change the feature levels of any Kafka cluster (KIP-584)."""

from __future__ import annotations

from typing import Final

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, pairs
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import ANSWER_MS, connect
from tautolog.core.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from tautolog.core.messages.update_features import FeatureUpdateKey, UpdateFeaturesRequest

API_VERSIONS: Final = 18, 3, 4
UPDATE_FEATURES: Final = 57, 1, 2
UPGRADE, SAFE_DOWNGRADE = 1, 2


@click.command()
@click.argument("changes", nargs=-1, metavar="[NAME=LEVEL]…")
@click.option("--downgrade", is_flag=True, help="Lower the levels. Level 0 switches a feature off.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@cluster_options
def features(changes: tuple[str, ...], *, cluster: Cluster, downgrade: bool, as_json: bool) -> None:
    """Show the level of each feature, and the levels that a broker supports.

    With NAME=LEVEL, change the level first. Example: tautolog features streams.version=1
    """
    wanted = _levels(changes)
    if downgrade and not wanted:
        raise Usage("--downgrade needs a feature: add NAME=LEVEL")
    with connect(cluster) as link:
        node_id = link.metadata([]).controller_id
        known: ApiVersionsResponse = link.ask(node_id, API_VERSIONS, ApiVersionsRequest("tautolog", "1"))
        levels = {feature.name: feature.max_version_level for feature in known.finalized_features}
        for name, level in wanted.items():
            if level < levels.get(name, 0) and not downgrade:
                raise Usage(f"{name} has level {levels[name]} on {cluster}: add --downgrade to lower it")
        if wanted:
            kind = SAFE_DOWNGRADE if downgrade else UPGRADE
            updates = [FeatureUpdateKey(name, level, upgrade_type=kind) for name, level in wanted.items()]
            answer = link.ask(node_id, UPDATE_FEATURES, UpdateFeaturesRequest(ANSWER_MS, updates))
            for result in (answer, *answer.results):
                if result.error_code:
                    raise Failed(cluster.refusal("the change", result.error_code, result.error_message))
    levels |= wanted
    keys = ("feature", "level", "lowest", "highest")
    rows = sorted((f.name, levels.get(f.name, 0), f.min_version, f.max_version) for f in known.supported_features)
    if as_json:
        printing.show_json([dict(zip(keys, row, strict=True)) for row in rows])
    else:
        printing.show(keys, rows)


def _levels(changes: tuple[str, ...]) -> dict[str, int]:
    texts = pairs(changes, "feature")
    for name, text in texts.items():
        if not text.isdecimal() or len(text) > 4:
            raise Usage(f"{text!r} is not a level of {name}: run tautolog features to see its levels")
    return {name: int(text) for name, text in texts.items()}
