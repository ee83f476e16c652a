"""`tautolog simulate --executor` runs seeds on the workers of a Dask cluster."""

import json
import os

import pytest
from click.testing import CliRunner

from tautolog.cli.errors import Usage
from tautolog.cli.evidence.simulate import simulate


def run(*arguments):
    ended = CliRunner().invoke(simulate, ["--profile", "small", "--json", *arguments], standalone_mode=False)
    if ended.exception is not None:
        raise ended.exception
    return json.loads(ended.stdout)


@pytest.fixture
def cluster():
    distributed = pytest.importorskip("distributed")
    with distributed.LocalCluster(n_workers=2, threads_per_worker=1, host="127.0.0.1", dashboard_address=None) as local:
        yield local


@pytest.mark.filterwarnings("default")  # Dask has its own warnings
def test_workers_of_a_dask_cluster_give_the_same_runs(cluster):
    address = cluster.scheduler_address.replace("tcp://", "dask://")
    there, here = run("--seeds", "0..1", "--executor", address), run("--seeds", "0..1")
    assert there["holds"] == 2
    assert [seed["digest"] for seed in there["seeds"]] == [seed["digest"] for seed in here["seeds"]]
    os.environ.pop("DASK_INTERNAL_INHERIT_CONFIG", None)  # Dask sets it for its workers


@pytest.mark.parametrize("arguments", [["dask:/host:1"], ["host:8786"], ["dask://host:8786", "--jobs", "2"]])
def test_wrong_executor(arguments):
    with pytest.raises(Usage, match="expected dask://HOST:PORT, without --jobs"):
        run("--executor", *arguments)
