"""A violated run saves its history and a picture. `tautolog check` gives the same verdict for the saved history."""

import io
import itertools
import json
import math
import re
import signal
import sys
from concurrent.futures import BrokenExecutor, Future
from contextlib import nullcontext
from types import SimpleNamespace

import attrs
import click
import pytest
from click.testing import CliRunner

from tautolog.campaign import executor
from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Result, RunFailed, run_seed
from tautolog.cli.errors import Usage
from tautolog.cli.evidence import campaigns
from tautolog.cli.evidence.simulate import simulate
from tautolog.cli.testing.check import check
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.situations import Situation
from tautolog.sim import plan as plans
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan
from tautolog_checkers import check_history


def history(*, lost):
    lines = []

    def add(process, kind, f, value, **extra):
        lines.append(
            {"index": len(lines), "time": 0, "process": process, "type": kind, "f": f, "value": value, **extra}
        )

    for offset in range(2):
        add(0, "invoke", "send", [["send", "x", offset]])
        add(0, "ok", "send", [["send", "x", [offset, offset]]])
    add(1, "invoke", "assign", ["x"])
    add(1, "ok", "assign", ["x"])
    add(1, "invoke", "poll", [["poll"]])
    add(1, "ok", "poll", [["poll", {"x": [[offset, offset] for offset in range(2) if not (lost and offset == 0)]}]])
    add("cluster", "info", "final-read", {"process": 1})
    return lines


def result(*, lost, seed=7, without=()):
    events = history(lost=lost)
    plan = Plan(seed, (Fault(20, "kill", ("broker-1",), 100),), without=without, workload={"profile": "calm"})
    return Result(
        seed=seed, plan=plan, profile="calm", fsync="always", digest="0" * 32, events=10, virtual_ms=1, steps=1, faults={}, reached=(),
        history="".join(json.dumps(line) + "\n" for line in events).encode(), verdict=check_history(events),
    )  # fmt: skip


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs `tautolog simulate`, which gets the given result. Returns the exit code and the output."""
    monkeypatch.chdir(tmp_path)

    def command(finished, *arguments):
        finished = finished if isinstance(finished, list) else [finished]
        monkeypatch.setattr(executor, "run_seeds", lambda *_: finished)
        monkeypatch.setattr(executor, "smaller", lambda failure, *_: failure)
        ended = CliRunner().invoke(simulate, ["--seeds", "7", *arguments], standalone_mode=False)
        assert ended.exception is None
        return ended.return_value, ended.output

    return command


@pytest.mark.slow
def test_run_that_holds_saves_no_files(tmp_path, run):
    assert run(result(lost=False))[0] == 0
    assert list(tmp_path.iterdir()) == []
    assert run(result(lost=False), "--out", "runs")[0] == 0
    assert [path.name for path in tmp_path.glob("runs/*")] == ["7.jsonl"]


@pytest.mark.parametrize("out", [None, "runs"])
def test_violated_run_saves_its_history_and_a_picture(out, tmp_path, run):
    failed = result(lost=True)
    code, said = run(failed, *(("--out", out) if out else ()))
    assert code == 1
    folder = tmp_path / (out or "tautolog-simulation")
    assert (folder / "7.jsonl").read_bytes() == failed.history
    page = (folder / "7.html").read_text(encoding="utf-8")
    assert "<h1>Violated</h1>" in page
    assert "lost-write" in page
    assert "vanished" in page
    assert "seed 7: violated" in said
    assert "  broken guarantee: acknowledged records must survive\n" in said
    assert f"  replay: tautolog replay {folder.name}/7.json\n" in said
    assert plans.read(folder / "7.json") == failed.plan
    assert f"  picture: {folder.name}/7.html\n" in said
    (entry,) = json.loads(run(failed, "--json")[1].splitlines()[-1])["seeds"]
    assert entry["picture"] == "tautolog-simulation/7.html"


@pytest.mark.slow
@pytest.mark.parametrize("profile", ["control-unsynced", "control-commit-first", "calm"])
def test_check_gives_the_verdict_of_the_run(profile, tmp_path):
    ran = run_seed(5, PROFILES[profile])
    saved = tmp_path / "run.jsonl"
    saved.write_bytes(ran.history)
    checked = CliRunner().invoke(check, [str(saved), "--json"], standalone_mode=False)
    (entry,) = json.loads(checked.output)["files"]
    wanted = ran.verdict.as_json()
    assert {name: entry[name] for name in wanted if "seconds" not in name} == {
        name: value for name, value in wanted.items() if "seconds" not in name
    }
    assert (entry["verdict"] == "violated") is (profile != "calm")


def test_campaign_without_a_fix_ends_at_the_first_violation(run):
    fix = "KIP_101_TRUNCATE_BY_EPOCH"
    results = [result(lost=seed == 8, seed=seed, without=(fix,)) for seed in range(7, 10)]
    code, said = run(results, "--without", fix)
    assert code == 1
    assert "seed 8: violated" in said
    assert "seed 9" not in said
    assert re.search(r"^found after \d+\.\d s$", said, re.MULTILINE)


@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("NO_SUCH_FIX", "there is no such fix"),
        ("KAFKA_14034_DRAIN", "this fix can be disabled only in the models"),
    ],
)
def test_fix_that_the_broker_does_not_have_is_refused_in_one_sentence(name, problem, run):
    with pytest.raises(Usage) as refused:
        simulate.main(["--without", name], standalone_mode=False)
    assert refused.value.message.startswith(f"--without {name}: {problem}; '--without list'")
    said = run([], "--without", "list")[1]
    assert [line.split(":")[0] for line in said.splitlines()] == list(Protection)


@pytest.mark.parametrize(
    ("fix", "profile"),
    [
        ("KIP_101_TRUNCATE_BY_EPOCH", "cluster"),
        ("GROUP_GENERATION_FENCE", "cluster"),
        ("KIP_1228_MARKER_EPOCH", "transactions"),
        ("KAFKA_17796_READ_FENCES", "share-groups"),
        ("KIP_848_WITHHOLD_UNRELEASED", "consumer-groups"),
        ("MEMBER_EPOCH_FENCE", "consumer-groups"),
    ],
)
def test_search_uses_swarm_or_a_traceable_profile_with_the_clients_that_a_bug_needs(
    fix, profile, monkeypatch, tmp_path
):
    runs = []
    monkeypatch.setattr(executor, "run_seeds", lambda _, run, *__: runs.append(run) or [])
    CliRunner().invoke(simulate, ["--without", fix], standalone_mode=False)
    CliRunner().invoke(simulate, ["--without", fix, "--trace", str(tmp_path)], standalone_mode=False)
    assert [run.keywords["profile"].name for run in runs] == ["swarm", profile]


@pytest.mark.slow
def test_plan_of_a_failure_becomes_smaller(monkeypatch):
    monkeypatch.setattr(executor, "SHRINK_SECONDS", math.inf)
    found = run_seed(0, attrs.evolve(PROFILES["control-unsynced"], seconds=3))
    assert len(found.plan.faults) > 3
    small = executor.smaller(found)
    assert found.verdict.forbidden[0] in small.verdict.forbidden
    assert len(small.plan.faults) <= 3
    assert len(small.plan.workload["clients"]) < len(found.plan.workload["clients"])
    assert run_plan(small.plan).digest == small.digest


def test_doublecheck_compares_two_runs_of_each_seed(run, monkeypatch):
    digests = iter("aaab")

    def run_all(function, seeds):
        return (attrs.evolve(result(lost=False, seed=seed), digest=next(digests)) for seed in seeds)

    monkeypatch.setattr(executor, "_pool", lambda _: nullcontext(run_all))
    runs = executor.run_seeds_twice([1, 2], run_seed)
    assert next(runs).seed == 1
    with pytest.raises(RunFailed, match="seed 2, profile calm: two runs have the digests a and b"):
        next(runs)


def test_summary_counts_the_faults_and_the_rare_situations(run):
    struck = attrs.evolve(result(lost=False), faults={"kill": 2, "cut": 1}, reached=tuple(Situation)[1:])
    said = run([struck, attrs.evolve(struck, faults={"cut": 2}, reached=["old-generation"])])[1]
    assert "\nfaults: cut 3, kill 2\n" in said
    assert "\nrare situations: old-generation 2, eligible-leader 1, " in said
    assert said.endswith("\nnot reached: truncation\n")
    assert re.search(r"^2 of 2 seeds hold; 0 simulated seconds in \d+\.\d s, \S+ seeds/s$", said, re.MULTILINE)


def test_progress_bar_is_erased_before_each_line(monkeypatch):
    class Terminal(io.BytesIO):
        def isatty(self):
            return True

    terminal = io.TextIOWrapper(Terminal(), encoding="utf-8", write_through=True)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(executor, "run_seeds", lambda *_: [result(lost=False, seed=seed) for seed in range(3)])
    with monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", terminal)
        patch.setattr(sys, "stderr", terminal)
        simulate.main(["--seeds", "0..2"], standalone_mode=False)
    written = terminal.buffer.getvalue().decode()
    assert "2/3" in written
    erase_line = "\x1b[2K"
    assert all(f"{erase_line}seed {seed}: holds" in written for seed in range(3))


def test_campaign_without_a_fix_stops_its_workers_and_reports_before_it_shrinks(tmp_path, monkeypatch):
    def run_seeds(*_):
        try:
            yield result(lost=True)
        finally:
            click.echo("workers stop")

    monkeypatch.setattr(executor, "run_seeds", run_seeds)
    monkeypatch.setattr(executor, "smaller", lambda failure, *_: click.echo("shrinking") or failure)
    arguments = ["--without", "KIP_101_TRUNCATE_BY_EPOCH", "--out", str(tmp_path)]
    said = CliRunner().invoke(simulate, arguments, standalone_mode=False).output
    assert re.match(r"workers stop\nfound after \d+\.\d s\nseed 7 is violated .*\nshrinking\nseed 7: violated", said)


def test_campaign_without_a_fix_says_that_no_run_shows_the_bug(run):
    code, said = run(result(lost=False), "--without", "KIP_101_TRUNCATE_BY_EPOCH")
    assert code == 2
    assert said.endswith("`tautolog replay KIP_101_TRUNCATE_BY_EPOCH` shows it, or names its test\n")
    assert "tautolog replay" not in run(result(lost=True), "--without", "KIP_101_TRUNCATE_BY_EPOCH")[1].splitlines()[-1]


def test_too_many_seeds_are_refused():
    with pytest.raises(Usage, match="a campaign has at most"):
        simulate.main(["--seeds", f"0..{2**63 - 1}"], standalone_mode=False)


@pytest.fixture
def timed(tmp_path, monkeypatch):
    """Runs `tautolog simulate`, where `make` gives the result of a seed, which takes 25 seconds. Returns the end of the command."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(executor, "smaller", lambda failure, *_: failure)

    def command(make, line):
        monkeypatch.setattr(
            campaigns, "time", SimpleNamespace(perf_counter=itertools.count(0, 25).__next__, monotonic=lambda: 0)
        )
        monkeypatch.setattr(executor, "run_seeds", lambda seeds, *_: map(make, seeds))
        return CliRunner().invoke(simulate, line.split(), standalone_mode=False, catch_exceptions=False)

    return command


def holding(seed):
    return result(lost=False, seed=seed)


def test_campaign_ends_with_its_time_and_says_how_to_repeat_it(timed):
    ended = timed(holding, "--minutes 2")
    assert ended.return_value == 0
    assert ended.stderr == "after 75 s, 3 of 3 seeds hold\n"
    assert ended.stdout.startswith("5 of 5 seeds hold; ")
    assert ended.stdout.endswith("\nrepeat: tautolog simulate --profile swarm --seeds 0..4\n")
    document = json.loads(timed(holding, "--minutes 30s --seeds 40..99 --profile calm --fsync never --json").stdout)
    assert document["repeat"] == "tautolog simulate --profile calm --seeds 40..41 --fsync never"
    assert [entry["seed"] for entry in document["seeds"]] == [40, 41]


def test_long_campaign_prints_its_first_failures_and_saves_all(timed, tmp_path):
    ended = timed(lambda seed: result(lost=seed % 20 == 0, seed=seed), "--seeds 0..120")
    assert ended.return_value == 1
    assert re.findall(r"^seed (\d+)", ended.stdout, re.MULTILINE) == ["0", "20", "40", "60", "80"]
    assert "\n2 more failures: see tautolog-simulation\n114 of 121 seeds hold, 7 are violated; " in ended.stdout
    assert len(list(tmp_path.glob("tautolog-simulation/*.json"))) == 7


def interrupt(*_):
    raise KeyboardInterrupt


@pytest.mark.slow
def test_ctrl_c_prints_the_totals(timed):
    ended = timed(lambda seed: holding(seed) if seed < 2 else interrupt(), "--seeds 0..9")
    assert ended.return_value == 130
    assert "\n2 of 2 seeds hold; " in ended.stdout
    assert ended.stdout.endswith("\nrepeat: tautolog simulate --profile default --seeds 0..1\n")
    assert timed(interrupt, "--minutes 1 --coverage").stdout == "no seed has finished\n"
    document = json.loads(timed(interrupt, "--minutes 1 --json").stdout)
    assert (document["verdict"], document["interrupted"], document["repeat"]) == ("unknown", True, None)


def test_ctrl_c_during_the_shrinking_keeps_the_failure(timed, monkeypatch, tmp_path):
    monkeypatch.setattr(executor, "smaller", interrupt)
    ended = timed(lambda seed: result(lost=True, seed=seed), "--minutes 5")
    assert ended.return_value == 1
    assert "\n1 of 1 seed is violated; " in ended.stdout
    assert (tmp_path / "tautolog-simulation" / "0.json").exists()


def test_ctrl_c_during_the_shrinking_keeps_the_smallest_plan_so_far(timed, monkeypatch, tmp_path):
    saved = tmp_path / "tautolog-simulation" / "0.json"

    def smaller(failure, _jobs, progress, _seconds):
        assert plans.read(saved) == failure.plan  # kill -9 would not lose it
        progress(attrs.evolve(failure, plan=attrs.evolve(failure.plan, faults=()), digest="abc"))
        interrupt()

    monkeypatch.setattr(executor, "smaller", smaller)
    assert timed(lambda seed: result(lost=True, seed=seed), "--minutes 5").stdout.startswith("seed 0: violated abc ")
    assert plans.read(saved).faults == ()


@pytest.mark.parametrize(("minutes", "seconds"), [("0.5", 10), ("1", 35), ("3", 110)])
def test_shrinking_shows_progress_and_belongs_to_the_time_of_the_campaign(timed, monkeypatch, minutes, seconds):
    def smaller(failure, _, progress, limit):
        assert limit == seconds
        progress(attrs.evolve(failure, plan=attrs.evolve(failure.plan, faults=()), events=4))

    monkeypatch.setattr(executor, "smaller", smaller)
    ended = timed(lambda seed: result(lost=True, seed=seed), f"--minutes {minutes}")
    assert ended.stderr.startswith(
        f"seed 0 is violated with 1 fault, 0 clients and 10 events; shrinking it for up to {seconds} s\n"
        "  smaller: 0 faults, 0 clients and 4 events\n"
    )
    assert ("1 of 1 seed is violated; 0 simulated seconds in 50.0 s" in ended.stdout) == (minutes == "0.5")


def test_tied_plan_is_the_one_that_is_saved(timed, monkeypatch, tmp_path):
    tied = Plan(5, (Fault(10, "kill", ("broker-1",), 100, on="vote"),))
    monkeypatch.setattr(executor, "tied", lambda failure, _: attrs.evolve(failure, plan=tied))
    timed(lambda seed: result(lost=True, seed=seed), "--seeds 5")
    assert plans.read(tmp_path / "tautolog-simulation" / "5.json") == tied


def test_short_campaign_shows_its_shrinking_in_a_pipe(timed):
    assert "; shrinking it for up to " in timed(lambda seed: result(lost=True, seed=seed), "--seeds 5").stderr


def test_interrupted_campaign_names_the_running_seed(timed):
    ended = timed(ending_with(KeyboardInterrupt()), "--json")
    assert (ended.stderr, json.loads(ended.stdout)["running"]) == ("interrupted while running seed 2\n", [2])


def test_interrupted_campaign_names_the_seed_of_each_process(monkeypatch):
    futures = [Future() for _ in range(10)]
    futures[0].result = interrupt
    futures[1].set_result(holding(1))
    futures[2].set_exception(BrokenExecutor())  # Ctrl-C has reached its process first
    pool = SimpleNamespace(submit=lambda _, seed: futures[seed], shutdown=lambda **_: None)
    monkeypatch.setattr(executor, "process_pool", lambda _: pool)
    assert CliRunner().invoke(simulate, ["--jobs", "2"]).stderr == "interrupted while running seeds 0, 2\n"


def test_coverage_counts_the_missed_checks_of_each_file(timed, monkeypatch):
    checks = [f"{file}.py:{line}" for file in range(30) for line in range(file)]
    monkeypatch.setattr("tautolog.campaign.preconditions.all_checks", lambda: checks)
    ran = attrs.evolve(holding(0), preconditions={"28.py:0": 5})
    said = timed(lambda _: ran, "--profile swarm --seeds 0 --coverage").stdout
    assert "the files that miss the most:\n    29.py: 0 of 29\n" in said
    assert "\n    28.py: 1 of 28\n" in said
    assert said.count(".py: ") == campaigns.LEAST_COVERED


def test_sigterm_prints_the_totals(timed):
    before = signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        ended = timed(lambda seed: (seed == 2 and signal.raise_signal(signal.SIGTERM)) or holding(seed), "--seeds 0..9")
    finally:
        after = signal.signal(signal.SIGTERM, before)
    assert (ended.return_value, after) == (130, signal.SIG_IGN)
    assert "\n2 of 2 seeds hold; " in ended.stdout


def ending_with(error, *, lost=False):
    def make(seed):
        if seed == 2:
            raise error
        return result(lost=lost, seed=seed)

    return make


@pytest.mark.parametrize(("lost", "code", "verdict"), [(False, 2, "unknown"), (True, 1, "violated")])
def test_killed_worker_ends_the_campaign_with_its_totals(lost, code, verdict, timed):
    ended = timed(ending_with(BrokenExecutor(), lost=lost), "--json")
    document = json.loads(ended.stdout)
    assert (ended.return_value, document["verdict"], len(document["seeds"])) == (code, verdict, 2)
    assert document["error"].endswith("seed 2 is the first without a result")
    assert ended.stderr.splitlines()[lost:] == [f"tautolog: {document['error']}"]


def test_crash_in_one_seed_keeps_the_results_of_the_others(monkeypatch, capsys):
    monkeypatch.setattr(executor, "run_seeds", lambda seeds, *_: map(ending_with(RunFailed("seed 2")), seeds))
    with pytest.raises(RunFailed):
        simulate.main(["--json"], standalone_mode=False)
    document = json.loads(capsys.readouterr().out)
    assert (document["verdict"], document["holds"], document["error"]) == ("unknown", 2, "seed 2")


def test_failure_is_printed_if_it_cannot_be_saved(monkeypatch, capsys, tmp_path):
    (tmp_path / "7.jsonl").mkdir()
    monkeypatch.setattr(executor, "run_seeds", lambda *_: [result(lost=True)])
    with pytest.raises(Usage, match=r"7\.jsonl"):
        simulate.main(["--seeds", "7", "--out", str(tmp_path)], standalone_mode=False)
    said = capsys.readouterr().out
    assert said.startswith("seed 7: violated")
    assert said.endswith(" --seeds 7..7\n")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["7.json", "7.jsonl"]


def test_list_of_profiles_shows_only_the_usual_ones(run):
    names = [line.partition(":")[0] for line in run([], "--profile", "list")[1].splitlines()]
    assert names == ["default", "cluster", "swarm", "healing", "control-unsynced"]


def test_lists_can_be_json(run):
    assert list(json.loads(run([], "--profile", "list", "--json")[1])) == list(PROFILES)
    assert list(json.loads(run([], "--without", "list", "--json")[1])) == list(Protection)


def test_failure_of_swarm_names_its_features(run):
    failed = result(lost=True)
    workload = {"profile": "swarm", "brokers": 3, "features": ["admin", "compaction"]}
    said = run(attrs.evolve(failed, plan=attrs.evolve(failed.plan, workload=workload)))[1]
    assert "\n  features: admin, compaction (3 brokers, --fsync always)\n" in said


@pytest.mark.parametrize(("arguments", "fsync"), [([], None), (["--fsync", "always"], "always")])
def test_seeds_choose_their_fsync_unless_the_user_does(arguments, fsync, monkeypatch):
    runs = []
    monkeypatch.setattr(executor, "run_seeds", lambda _, run, *__: runs.append(run) or [])
    CliRunner().invoke(simulate, ["--profile", "swarm", *arguments], standalone_mode=False)
    assert [run.keywords["fsync"] for run in runs] == [fsync]


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("--seeds=", "expected A..B"),
        pytest.param(f"--seeds {'9' * 5000}", "expected A..B", id="many digits"),
        ("--profile control-unsynced --fsync always", "always runs with --fsync never"),
        ("--minutes 0", "is not in the range"),
        ("--minutes soon", "write a number of minutes"),
        ("--minutes 1 --seeds 5", "--seeds 5 is only one seed"),
    ],
)
def test_wrong_campaign_is_refused(line, words):
    with pytest.raises(click.ClickException, match=words):
        simulate.main(line.split(), standalone_mode=False)
