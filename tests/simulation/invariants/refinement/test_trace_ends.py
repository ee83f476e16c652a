"""The last line of a trace file tells a listed cause from a step that the model forbids."""

from tautolog.invariants.refinement.subjects import SubjectTrace, UnknownStep

PARTS = [[{"model": "quorum", "bounds": {"Replica": 3}}]]


def test_file_says_that_the_model_forbids_an_unknown_step():
    unknown = UnknownStep("the leader has removed a record", 2, 0)
    last_line = SubjectTrace("quorum", "", PARTS, 0, unknown=unknown).document()[-1]
    assert last_line == {"shortened": "the model forbids a step of broker 2: the leader has removed a record"}


def test_file_has_a_listed_cause_as_it_is():
    last_line = SubjectTrace("quorum", "", PARTS, 0, ended="a disk is replaced").document()[-1]
    assert last_line == {"shortened": "a disk is replaced"}
