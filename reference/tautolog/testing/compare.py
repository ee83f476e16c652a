"""The differences that `test-broker --compare` allows, under the name that programs import."""

import sys

from tautolog.testing.conformance.compare import allowed

__all__ = ["allowed"]

sys.modules[f"{__name__}.allowed"] = allowed  # `import` then finds it, as it finds `os.path`
