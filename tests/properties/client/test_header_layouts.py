"""The shortcut for repeated headers gives what the plain decoder gives, also for damaged ones."""

from hypothesis import given
from hypothesis import strategies as st

from tautolog.client.header_layouts import MISSES_PER_LAYOUT, HeaderLayouts
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import read_headers, read_span, write_record

VALUES = st.none() | st.binary(max_size=3) | st.binary(min_size=64, max_size=65)
HEADERS = st.lists(st.tuples(st.text(max_size=3), VALUES), min_size=1, max_size=4)


def outcome(read, *arguments):
    try:
        return read(*arguments)
    except RecordsError as error:
        return str(error)


@given(HEADERS, st.integers(0, 255), st.integers(-1, 1))
def test_layout_decodes_as_the_plain_decoder_does(headers, byte, more_headers):
    record = bytearray()
    write_record(record, 0, 0, None, None, headers)
    *_, count, start = read_span(record, 0, len(record))
    layouts = HeaderLayouts()
    for _ in range(MISSES_PER_LAYOUT + 1):
        assert layouts.read_headers(record, start, count, len(record)) == headers
    for position in range(start, len(record)):
        changed = record.copy()
        changed[position] = byte
        arguments = memoryview(changed), start, count + more_headers, len(changed)
        assert outcome(layouts.read_headers, *arguments) == outcome(read_headers, *arguments)
