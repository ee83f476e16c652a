"""A simulated target with defects for `test-broker --compare`, and short examples for it."""

from threading import Lock

from tautolog.protocol import codec
from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.sides.reference import Reference

FOUNDER = DrawnStep("create_topics", "founder", {})


class Changed(Reference):
    """A target whose messages pass hooks like those of `OtherBroker`. `on_response` may also take the request."""

    def __init__(self, brokers=1, settings=None, **hooks):
        super().__init__(brokers, settings)
        self.hooks = hooks

    def connect(self, address):
        connection = super().connect(address)
        send, receive, sent = connection.send, connection.receive, {}

        def changing_send(frame):
            key, version, number, client, request = codec.decode_request(bytearray(frame[4:]))
            self.hooks.get("on_request", lambda *_: None)(key, request)
            sent[number] = key, version, request
            send(b"".join(codec.encode_request(key, version, number, client, request)))

        def changing_receive(seconds):
            if (frame := receive(seconds)) is None:
                return None
            key, version, request = sent[int.from_bytes(frame[:4])]
            number, response = codec.decode_response(key, version, frame)
            self.hooks.get("on_response", lambda *_: None)(key, response)
            self.hooks.get("on_exchange", lambda *_: None)(key, request, response)
            return b"".join(codec.encode_response(key, version, number, response))[4:]

        connection.send, connection.receive = changing_send, changing_receive
        return connection


class OneAtATime(BrokerComparison):
    """It plays one script at a time, as the threads of a search must with a simulated target."""

    def __init__(self, target):
        super().__init__(target)
        self._lock = Lock()

    def play(self, *arguments, **options):
        with self._lock:
            return super().play(*arguments, **options)


def failing(played):
    return [seen.difference for seen in played.observations if not seen.allowed and seen.difference.kind != Kind.MINOR]


def plain_steps(text):
    return [FOUNDER, *(DrawnStep(*step.split(), {}) for step in text.split(","))]
