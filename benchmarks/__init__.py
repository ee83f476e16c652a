"""Measures Tautolog, beside its peers if they are installed. Each module with a `main` is a command; `framework` has what they share."""

import sys
from pathlib import Path

# The scenarios of `growth` and `limits` use the clusters of the tests.
sys.path.append(str(Path(__file__).parents[1] / "tests"))
