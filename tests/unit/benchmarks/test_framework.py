"""The choice of rows, the order of the rounds, and the figures of a table."""

import pytest
from benchmarks.framework import OURS, CommandLine, Row, Table

PARSER = CommandLine("benchmarks.example", "An example.")
ROWS = [Row({"kafka": "kafka, 16 KB"}, None), Row({"p50": "kafka, p50", "p99": "the same, p99"}, None)]


@pytest.mark.parametrize(("only", "chosen"), [([], [0, 1]), (["kafka"], [0]), (["kafka,"], [0, 1]), (["p99"], [1])])
def test_a_name_chooses_one_row_and_other_text_is_searched_in_titles(only, chosen):
    assert PARSER.choose(ROWS, only) == [ROWS[index] for index in chosen]


def test_an_unknown_row_is_refused(capsys):
    with pytest.raises(SystemExit):
        PARSER.choose(ROWS, ["kafka", "redis"])
    assert "--only redis: there is no such row; the names are: kafka, p50, p99" in capsys.readouterr().err


def test_systems_take_turns_and_the_table_has_medians_and_the_ratio(capsys):
    figures, order = {"ours": [1, 900, 6], "peer": [2, 3, 4], "unable": [None] * 3}, []

    def measure(system):
        order.append(system)
        return figures[system].pop()

    systems = {OURS: "ours", "Peer": "peer", "Unable": "unable"}
    Table(PARSER.parse_args([]), list(systems), ["Peer", "Absent"]).compare([Row({"load": "load"}, measure)], systems)
    assert order[:6] == ["ours", "peer", "unable", "unable", "peer", "ours"]
    assert capsys.readouterr().out.split() == [OURS, "Peer", "Unable", "ratio", "load", "6", "3", "-", "2.00x"]
