"""A mock of the limits that Event Hubs, Confluent Cloud and MSK document, in front of a simulated broker."""

import math
from collections import Counter

from tautolog.core.broker import Broker
from tautolog.core.controller.creation import Refusal
from tautolog.core.permissions import refusals
from tautolog.core.runtime.node import Disconnect
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import CREATE_TOPICS, OFFSET_COMMIT, PRODUCE, SASL_AUTHENTICATE, SASL_HANDSHAKE
from tautolog.protocol.messages.create_topics import CreatableTopicResult, CreateTopicsResponse
from tautolog.protocol.messages.sasl_authenticate import SaslAuthenticateResponse
from tautolog.protocol.messages.sasl_handshake import SaslHandshakeResponse
from tautolog.protocol.records.batch import COMPRESSION_MASK, parse

EVENT_HUBS_REQUEST_BYTES = 1_046_528


def batches_of(request):
    return [bytes(part.records) for topic in request.body.topic_data for part in topic.partition_data]


def is_compressed(batch):
    return bool(parse(batch).attributes & COMPRESSION_MASK)


class ManagedLimits:
    """The limits apply to the client `shop`."""

    def __init__(self, world, monkeypatch):
        self.world = world
        self.violates = lambda _request: False
        self.closes = lambda _request: False
        self.max_logins = self.max_commits = math.inf  # in a second
        self.max_retention_ms = math.inf
        self.compression_error = None
        self.refused = 0
        self.requests = []
        self._logins = Counter()
        self._commits = Counter()
        receive = Broker.receive

        def with_limits(broker, now, sender, request):
            if request.client_id != "shop" or not self._takes(broker, sender, request):
                receive(broker, now, sender, request)

        monkeypatch.setattr(Broker, "receive", with_limits)

    def _takes(self, broker, sender, request):
        self.requests.append((request.key, self.world.now))
        if request.key == SASL_HANDSHAKE:
            broker.reply(request.token, SaslHandshakeResponse(0, ["OAUTHBEARER"]))
        elif request.key == SASL_AUTHENTICATE:
            broker.reply(request.token, self._log_in())
        elif request.key == PRODUCE and self.closes(request):
            self.refused += 1
            broker.outbox.append(Disconnect(sender, ""))
        elif self._is_throttled(request):
            self._refuse(broker, request, ErrorCode.POLICY_VIOLATION)
        elif request.key == PRODUCE and self.compression_error and any(map(is_compressed, batches_of(request))):
            self._refuse(broker, request, self.compression_error)
        elif request.key == CREATE_TOPICS and any(map(self._keeps_too_long, request.body.topics)):
            self.refused += 1
            refusal = {"error_code": ErrorCode.POLICY_VIOLATION, "error_message": "the retention is too long"}
            results = [CreatableTopicResult(topic.name, **refusal) for topic in request.body.topics]
            broker.reply(request.token, CreateTopicsResponse(topics=results))
        else:
            return False
        return True

    def _refuse(self, broker, request, code):
        self.refused += 1
        response = refusals.empty_answer(request.body)
        shape = refusals.shape_of("Produce" if request.key == PRODUCE else "OffsetCommit", request.version)
        refusals.refuse(response, request.body, shape, Refusal(code, None))
        broker.reply(request.token, response)

    def _keeps_too_long(self, topic):
        kept_ms = int({config.name: config.value for config in topic.configs}.get("retention.ms", 0))
        return (math.inf if kept_ms < 0 else kept_ms) > self.max_retention_ms

    def _is_throttled(self, request):
        if request.key != OFFSET_COMMIT:
            return request.key == PRODUCE and self.violates(request)
        second = int(self.world.now)
        self._commits[second] += 1
        return self._commits[second] > self.max_commits

    def _log_in(self):
        second = int(self.world.now)
        self._logins[second] += 1
        if self._logins[second] <= self.max_logins:
            return SaslAuthenticateResponse(0)
        self.refused += 1
        return SaslAuthenticateResponse(ErrorCode.SASL_AUTHENTICATION_FAILED, "[446c81dc]: Too many connects")

    def throttle(self, seconds):
        until = self.world.now + seconds
        self.violates = lambda _request: self.world.now < until

    def limit_requests(self, max_bytes):
        self.closes = lambda request: sum(map(len, batches_of(request))) > max_bytes

    def times_of(self, api_key):
        return [time for key, time in self.requests if key == api_key]
