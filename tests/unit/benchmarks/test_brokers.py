"""The saved results of `python -m benchmarks`, their tables, and the division of the time."""

import attrs
import pytest
from benchmarks import publish
from benchmarks.brokers import budget, columns, results, tables
from benchmarks.brokers.rows import rows

from tautolog.experiments.systems.harness import Sample, Series, Work

ROWS = {row.name: row for row in rows()}


def series(*megabytes, **more):
    """Turns of a second with 2,000 requests, in which the broker works for 0.5 s and the client for 0.25 s."""
    turns = [Sample(Work(1, one * 10**6, 2000, {"s": one}), 1.0, 0.5, 0.0, 0.25, 0.0, 40.0) for one in megabytes]
    return Series(turns=turns, **more)


def result(ours, kafka, others=None):
    found = {"Tautolog": ours, "Apache Kafka": kafka, **(others or {})}
    return results.Result("MB/s", "2030-01-01", results.machine(), {"Tautolog": "1.0"}, "always", 3.0, found, 0.1)


def line(name, ours, kafka):
    return tables.figures([ROWS[name]], {name: result(ours, kafka)}).splitlines()[2]


@pytest.mark.parametrize(
    ("name", "kafka", "cells"),
    [
        ("tls", series(40, 50, 60), "50 (40–60) | 2.00"),
        ("tls", series(400, 500, 600), "500 (400–600) | 0.20"),
        ("tls", series(40, 50, 95), "50 (40–95) | 2.00, unclear"),
        ("tls", series(40, 50, 60, steady=False), "50 (40–60) † | "),
        ("tls", series(40, error="lost a record"), "failed | "),
    ],
)
def test_a_line_has_medians_ranges_and_a_ratio(name, kafka, cells):
    assert line(name, series(300, 90, 100), kafka).endswith(f"| 100 (90–300) | {cells} |")


def test_only_narrow_ranges_that_overlap_are_a_tie():
    assert line("tls", series(98, 100, 104), series(96, 101, 103)).endswith("| 0.99, tie |")


def test_each_kafka_has_its_own_ratio_and_the_bare_loop_has_none():
    others = {columns.SYNCED_KAFKA: series(50), columns.BARE_LOOP: series(120)}
    text = tables.figures([ROWS["defaults"]], {"defaults": result(series(100), series(200), others)})
    assert text.splitlines()[2].endswith("| 100 (100–100) | 200 (200–200) | 0.50 | 50 (50–50) | 2.00 | 120 (120–120) |")


def test_table_of_queues_names_the_best_system():
    measured = result(series(100), series(50), {"RabbitMQ": series(300)})
    assert tables.figures([ROWS["queues-write"]], {"queues-write": measured}).splitlines()[2].endswith("| RabbitMQ |")


@pytest.mark.parametrize(
    ("name", "policies"),
    [
        ("single", [("Tautolog", None), ("Apache Kafka", None), ("Apache Kafka", "always")]),
        ("consume-1kb", [("Tautolog", None), ("Apache Kafka", None)]),
        ("fsync-interval", [("Tautolog", "interval"), ("Apache Kafka", None)]),
        ("slow-single", [("Tautolog", None)]),
        ("queues-write", [("Tautolog", None), ("Tautolog", "interval"), ("Apache Kafka", None), ("RabbitMQ", None)]),
    ],
)
def test_default_is_measured_beside_kafka_with_and_without_syncs(name, policies):
    chosen = columns.of(ROWS[name], ["Tautolog", "Apache Kafka", "RabbitMQ"])
    assert [(column.server, column.fsync) for column in chosen] == policies


def test_a_table_has_the_rows_without_a_result_and_the_reason_of_a_failure():
    text = tables.figures([ROWS["tls"], ROWS["single"]], {"tls": result(series(1), series(error="lost a record"))})
    assert "| requests/s | not measured | not measured |" in text
    assert text.endswith("- `tls`, Apache Kafka: lost a record")


def test_processor_time_is_given_for_a_gigabyte_and_for_a_million_requests():
    text = tables.costs([ROWS["tls"]], {"tls": result(series(100), series(50))})
    assert "| `tls` | Tautolog | 5 | 2.5 | 250 | 125 | 0.50 | 0.25 | 40 |" in text


def test_a_row_that_was_measured_again_replaces_only_itself(tmp_path):
    old, new = result(series(1), series(2)), result(series(3), series(4, steady=True, warm_up=series(1).turns))
    results.save(tmp_path / "again.json", {"tls": new})
    assert publish.merge({"tls": old, "defaults": old}, [tmp_path / "again.json"]) == {"defaults": old, "tls": new}


def test_publishing_writes_the_tables_between_the_marks(tmp_path, monkeypatch):
    page, published = tmp_path / "page.md", tmp_path / "published.json"
    page.write_text("before\n<!-- generated: one-broker -->\nstale\n<!-- end -->\nafter\n", "utf-8")
    results.save(published, {"defaults": result(series(7), series(7))})
    results.save(tmp_path / "new.json", {"tls": result(series(1), series(2))})
    monkeypatch.setattr(publish, "PAGES", [page])
    monkeypatch.setattr(publish, "PUBLISHED", published)
    monkeypatch.setattr("sys.argv", ["publish", str(tmp_path / "new.json")])
    publish.main()
    text = page.read_text("utf-8")
    assert list(results.load(published)) == ["defaults", "tls"]
    assert "| 1 (1–1) | 2 (2–2) | 0.50 |" in text
    assert "stale" not in text
    assert text.endswith("<!-- end -->\nafter\n")


def elsewhere(row, **machine):
    return attrs.evolve(row, machine={**row.machine, **machine})


@pytest.mark.parametrize("machine", [{"processor": "Z80"}, {"processors": 999}, {"python": "2.7.18"}])
def test_table_with_rows_from_two_machines_is_refused_and_nothing_is_written(tmp_path, monkeypatch, capsys, machine):
    page, published = tmp_path / "page.md", tmp_path / "published.json"
    page.write_text("<!-- generated: three-brokers -->\n<!-- end -->\n", "utf-8")
    row = result(series(7), series(7))
    results.save(published, {"three-1mb": row, "three-100b": row})
    results.save(tmp_path / "new.json", {"three-1mb": elsewhere(row, **machine)})
    before = page.read_bytes(), published.read_bytes()
    monkeypatch.setattr(publish, "PAGES", [page])
    monkeypatch.setattr(publish, "PUBLISHED", published)
    monkeypatch.setattr("sys.argv", ["publish", str(tmp_path / "new.json")])
    with pytest.raises(SystemExit, match="2"):
        publish.main()
    error = capsys.readouterr().err
    assert "the table three-brokers would have rows from different machines" in error
    assert f"{row.machine_text}: three-100b\n" in error
    assert (page.read_bytes(), published.read_bytes()) == before


def test_whole_table_can_move_to_another_machine_without_the_rows_that_it_does_not_show(tmp_path):
    old = result(series(7), series(7))
    new = elsewhere(old, processor="Z80")
    published = {"defaults": old, "three-1mb": old, "three-100b": old}
    published["transactions"] = result(series(1), series(2, steady=False))
    results.save(tmp_path / "new.json", {"three-1mb": new, "three-100b": new})
    assert publish.merge(published, [tmp_path / "new.json"]) == published | {"three-1mb": new, "three-100b": new}


def test_all_published_rows_come_from_one_machine():
    """The page says so, and compares three brokers with one across two tables. `--details` also shows unsteady rows."""
    published = results.load(publish.PUBLISHED)
    assert publish.merge(published, []) == published
    assert len({row.machine_text for row in published.values()}) == 1


def test_page_leaves_out_the_rows_that_compare_nothing():
    published = {"defaults": result(series(7), series(7)), "tls": result(series(1), series(2, steady=False))}
    text = publish.render("<!-- generated: one-broker -->\n<!-- end -->", published)
    assert [row.name for row in rows() if f"`{row.name}`" in text] == ["defaults"]


def test_details_have_the_costs_and_the_warm_up_of_the_published_rows(tmp_path, monkeypatch, capsys):
    published = tmp_path / "published.json"
    results.save(published, {"tls": result(series(3), series(4, steady=True, warm_up=series(1).turns))})
    monkeypatch.setattr(publish, "PUBLISHED", published)
    monkeypatch.setattr("sys.argv", ["publish", "--details"])
    publish.main()
    costs, warm_ups = capsys.readouterr().out.split("\n\n")
    assert "| `tls` | Apache Kafka |" in costs
    assert warm_ups.endswith("| yes |\n")


@pytest.mark.parametrize("change", [{"fsync": "interval"}, {"series": {"new": series(1), "old": series(1)}}])
def test_other_comparisons_are_not_published(tmp_path, change):
    results.save(tmp_path / "trial.json", {"tls": attrs.evolve(result(series(1), series(2)), **change)})
    with pytest.raises(ValueError, match="was measured with"):
        publish.merge({}, [tmp_path / "trial.json"])


@pytest.mark.parametrize("text", ["", "[]", '{"figures": {}}', '{"rows": {"tls": {"series": {}}}}'])
def test_a_file_with_something_else_is_refused(tmp_path, text):
    (tmp_path / "other.json").write_text(text)
    with pytest.raises(ValueError, match="has no results"):
        results.load(tmp_path / "other.json")


def test_a_default_run_has_time_for_each_required_row_if_each_warm_up_takes_its_whole_share():
    def servers(row):
        return len(columns.of(row, ["Tautolog", "Apache Kafka", "Redis Streams", "RabbitMQ", "NATS JetStream"]))

    every, left_s = rows(), 30 * 60 - budget.CLUSTER_START_S
    for place, row in enumerate(every):
        plan = budget.plan(every[place:], left_s, 3.0, 3, servers)
        assert plan is not None or row.optional, row.name
        if plan is not None:
            left_s -= servers(row) * plan.rounds * (plan.seconds + row.overhead_s) + (plan.warm_s or 0)
    assert left_s >= 0


def test_an_optional_row_gets_no_time_that_a_required_one_needs():
    remaining = [ROWS["transactions"], ROWS["leader-killed"]]
    assert budget.plan(remaining, 80, 3.0, 3, lambda _: 2) is None
    assert budget.plan(remaining, 200, 3.0, 3, lambda _: 2) is not None
