"""The formal models of the protocols, their invariants, and the catalogue of historical bugs.

All of it is data.
"""

import tautolog_spec.old_names  # noqa: F401  # adds the names of the first release
