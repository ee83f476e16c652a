"""The defects that `tautolog demo --break` offers. `tautolog.demo.defects` builds them in."""

BREAKS = {
    "unsynced-ack": "records are acknowledged while they are only in memory",
    "double-append": "some batches are appended twice",
    "silent-drop": "some batches are acknowledged and never written",
}
"""Name -> description of the defect."""
