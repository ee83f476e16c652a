"""UpdateFeatures, versions 0-2 (KIP-584): set the level of features of the cluster.

All registered brokers must support the new level. A lower level needs the permission to downgrade in the request. `metadata.version` cannot
be lowered. `kraft.version=1` is accepted and changes nothing: the quorum always has this level.
"""

from __future__ import annotations

from tautolog.core.metadata import features
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import FeatureLevelRecord
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.update_features import (
    FeatureUpdateKey,
    UpdatableFeatureResult,
    UpdateFeaturesRequest,
    UpdateFeaturesResponse,
)

_QUORUM_LEVEL = (features.QUORUM, features.QUORUM_LEVEL)
_UPGRADE = 1
_DOWNGRADES = (2, 3)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Change all levels or none, and answer when the change is committed."""
    broker.controller.answer(request.token, _answer(broker, request))


def _answer(broker: Services, request: Request) -> UpdateFeaturesResponse:
    body, image = request.body, broker.controller.image
    assert isinstance(body, UpdateFeaturesRequest)
    updates = [one for one in body.feature_updates if (one.feature, one.max_version_level) != _QUORUM_LEVEL]
    for update in updates:
        problem = features.unsupported(image, update.feature, update.max_version_level) or _direction(image, update)
        if problem is not None:
            text = f"Invalid update version {update.max_version_level} for feature {update.feature:.200}. {problem}"
            return UpdateFeaturesResponse(0, ErrorCode.INVALID_UPDATE_VERSION, text)
    levels = {update.feature: update.max_version_level for update in updates}
    records = [
        FeatureLevelRecord(name, level) for name, level in levels.items() if level != image.features.get(name, 0)
    ]
    refusal = None if body.validate_only else broker.controller.write(records)
    if refusal is not None:
        return UpdateFeaturesResponse(0, *refusal)
    results = [UpdatableFeatureResult(one.feature, 0, "NONE") for one in body.feature_updates if request.version < 2]
    return UpdateFeaturesResponse(0, 0, None, results)


def _direction(image: Image, update: FeatureUpdateKey) -> str | None:
    """Return a sentence if the level may not move in this direction."""
    step = update.max_version_level - image.features.get(update.feature, 0)
    downgrade = update.upgrade_type in _DOWNGRADES
    if not downgrade and update.upgrade_type != _UPGRADE:
        return "The upgrade type is unknown."
    if step < 0 and update.feature == features.METADATA:
        return "This feature cannot be lowered."
    if step < 0 and not downgrade and not update.allow_downgrade:
        return "The level is below the current one, but the request is not a downgrade."
    return "The level is above the current one, but the request is a downgrade." if step > 0 and downgrade else None
