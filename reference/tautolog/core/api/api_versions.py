"""ApiVersions, versions 0-5: list the supported requests and their versions.

If the version of the request itself is unknown, the answer has version 0, the error UNSUPPORTED_VERSION and the supported range (KIP-511).
From version 3 the answer also has the features of the cluster (KIP-584). From version 5 the client can name the cluster and the node that it
expects. Another node answers REBOOTSTRAP_REQUIRED (KIP-1242).
"""

from __future__ import annotations

import re
from typing import Final

from tautolog.core import api
from tautolog.core.metadata import features
from tautolog.core.runtime.node import CONTROLLERS, Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.api_keys import API_VERSIONS, ENVELOPE
from tautolog.protocol.messages.api_versions import (
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)

_READS_LEVEL_0: Final = 4
_SOFTWARE: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9.-]*[a-zA-Z0-9])?")


def handle(broker: Services, peer: Peer, request: Request) -> ApiVersionsResponse:
    """List the supported APIs. A request in an unknown version has no body."""
    body = request.body
    version = request.version
    lowest, highest = api_keys.VERSIONS[API_VERSIONS]
    if not isinstance(body, ApiVersionsRequest) or not lowest <= version <= highest:
        return ApiVersionsResponse(ErrorCode.UNSUPPORTED_VERSION, [ApiVersion(API_VERSIONS, lowest, highest)])
    if version >= 3 and not all(map(_SOFTWARE.fullmatch, (body.client_software_name, body.client_software_version))):
        return ApiVersionsResponse(ErrorCode.INVALID_REQUEST)
    if (body.cluster_id is None) != (body.node_id == -1):
        return ApiVersionsResponse(ErrorCode.INVALID_REQUEST)
    if body.cluster_id is not None and (body.cluster_id, body.node_id) != (broker.cluster_id, broker.node_id):
        return ApiVersionsResponse(ErrorCode.REBOOTSTRAP_REQUIRED)
    for_nodes = peer.listener == CONTROLLERS
    keys = [ApiVersion(served.key, served.lowest, served.last) for served in api.handlers(for_nodes=for_nodes).values()]
    if for_nodes:
        keys.append(ApiVersion(ENVELOPE, *api_keys.VERSIONS[ENVELOPE]))
    answer = ApiVersionsResponse(ErrorCode.NONE, keys)
    if version >= 3:
        answer.supported_features = [
            SupportedFeatureKey(name, lowest, highest)
            for name, (lowest, highest) in features.supported().items()
            if lowest or version >= _READS_LEVEL_0
        ]
        answer.finalized_features = [
            FinalizedFeatureKey(name, level, level) for name, level in features.finalized(broker.image).items()
        ]
        answer.finalized_features_epoch = broker.metadata.end_offset - 1
    return answer
