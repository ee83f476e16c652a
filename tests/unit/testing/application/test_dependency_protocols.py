"""Unless it refuses a request, the proxy of a dependency changes no byte, however the network divides them."""

import struct

import pytest

from tautolog.local.programs.protocols.choice import parser_for

SSL_REQUEST = struct.pack(">IHH", 8, 1234, 5679)
STARTUP = b"\0\0\0\x10\0\3\0\0user\0a\0\0"
SET = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$4\r\n*1\r\n\r\n"
GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
TLS = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"


@pytest.mark.parametrize(
    ("first", "later", "refusable"),
    [
        (STARTUP, b"Q\0\0\0\x12DELETE FROM a\0S\0\0\0\4", 1),
        (STARTUP, b"B\0\0\0\4Q\xff\xff\xff\xffQ\0\0\0\x12DELETE FROM a\0", 0),
        (SET, SET, 2),
        (SET, b"PING\r\n" + SET, 1),
        (GET, GET + TLS, 1),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", GET, 0),
        (TLS, SET, 0),
    ],
)
@pytest.mark.parametrize("size", [1, 7, 1000])
def test_bytes_pass_unchanged_and_nothing_is_refused_after_unknown_ones(first, later, refusable, size):
    parser, passed, offers = parser_for(first), b"", 0
    for data in (first, *(later[start : start + size] for start in range(0, len(later), size))):
        passed += parser.request(data)
        offers += parser.can_refuse
    assert (passed, offers) == (first + later, refusable)


def test_request_for_tls_leaves_the_protocol_open():
    assert parser_for(SSL_REQUEST) is None


def test_error_of_redis_is_replaced_even_if_it_arrives_byte_by_byte():
    parser = parser_for(SET)
    parser.request(SET)
    name = parser.refuse().split()[-1]
    responses = b"$2\r\n-1\r\n-ERR unknown command '%b', with args beginning with: \r\n:1\r\n" % name
    passed = b"".join(parser.response(bytes([byte])) for byte in responses)
    assert passed == b"$2\r\n-1\r\n-READONLY You can't write against a read only replica.\r\n:1\r\n"
