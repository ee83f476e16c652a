"""A folder that a broker has deleted for a good reason does not become the last copy through a later fault."""

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed


def test_fault_takes_the_last_copy_while_a_deleted_folder_awaits_its_removal():
    assert str(run_seed(6000076, PROFILES["swarm"]).outcome) == "holds"
