"""Each command works without the extras, or names the one that it needs in one sentence."""

import json
import subprocess
import sys

from support.client_commands import CLIENT_COMMANDS
from support.servers import s3_server
from tautolog.cli.main import COMMANDS
from tautolog.common.extras import EXTRAS, how_to_install
from tautolog.local.ports import free_port

HIDDEN = [*EXTRAS, "crc32c", "cryptography", "dask", "lz4", "uvloop", "confluent_kafka"]
PROGRAM = f"""
import importlib.machinery, io, json, sys

class Hidden:
    find_distributions = staticmethod(importlib.machinery.PathFinder.find_distributions)

    def find_spec(self, name, *_):
        if name.partition(".")[0] in {HIDDEN}:
            return None
        return next(filter(None, (finder.find_spec(name, *_) for finder in finders)), None)

finders, sys.meta_path[:] = sys.meta_path[:], [Hidden()]
from tautolog.cli.main import main

for line in json.loads(sys.argv[1]):
    sys.argv[1:] = line.split()
    sys.stdin = io.TextIOWrapper(io.BytesIO(b"a" * 500))
    try:
        main()
    except SystemExit as end:
        sys.stdout.flush()
        print("ended", json.dumps([line, end.code]), file=sys.stderr)
"""
CODECS = ["gzip", "snappy", "lz4", "zstd"]
QUICK = {
    **CLIENT_COMMANDS,
    "fsck .": 64,  # no data directory
    "recover . --lost 1,2": 64,  # same
    "serve --set num.partitions=0": 64,
    "serve --listen 127.0.0.1:0 --remote-storage s3://bucket": "remote",
    "console --store memory:": 64,
    "console --store sqlite:///a": "worker",
    "consume {name} --schema-registry http://{address}": "schemas",
    "work app:worker": "worker",
    "route routes.toml": "worker",
    "demo": "worker",
    "prove": "prove",
    "test --topic orders --results done.txt -- true": "testing",
    "test-broker {address}": "testing",
    "experiment burst --tcp": "worker",
    **{f"experiment {name} --set no=1": 64 for name in ("broker-crash", "burst", "cut-off-consumer", "systems")},
}
SLOW = {
    "record --seconds 1 --partitions 1 --consumers 1 --config compression.type=zstd -X compression.type=lz4": 0,
    "check history.jsonl --html a.html": 0,
    "convert history.jsonl history.edn": 0,
    "simulate --seeds 1 --profile calm": 0,
    "simulate --seeds 1 --executor dask://{address}": "dask",
    "replay missing.json": 64,
    "explore replication --walk 1 --trace trace.jsonl": 0,
    "conform trace.jsonl": 0,
    "bugs": 0,
}


def run_all(expected, broker, folder):
    lines = [line.format(name=folder.name, address=broker.bootstrap) for line in expected]
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, json.dumps(lines)],
        cwd=folder,
        env={"TAUTOLOG_BOOTSTRAP": broker.bootstrap, **s3_server.environment(free_port())},
        capture_output=True,
        text=True,
        check=True,
    )
    rest = done.stderr
    for line, result in zip(lines, expected.values(), strict=True):
        said, _, rest = rest.partition(f"ended {json.dumps([line])[:-1]}, ")
        code, _, rest = rest.partition("]\n")
        if isinstance(result, str):
            assert (code, said.count("\n")) == ("64", 1), (line, said)
            assert how_to_install(result) in said, line
        else:
            assert code == str(result), (line, said)
            assert "pip install" not in said, line
    return done.stdout


def test_each_command_is_tried():
    assert {line.split()[0] for line in QUICK | SLOW} >= set(COMMANDS), "add a call to CLIENT_COMMANDS or to QUICK"


def test_commands_for_a_cluster_with_each_codec(broker, tmp_path):
    assert run_all(QUICK, broker, tmp_path).count("a" * 500 + "\n") == len(CODECS)


def test_commands_that_simulate_and_check(broker, tmp_path):
    run_all(SLOW, broker, tmp_path)
