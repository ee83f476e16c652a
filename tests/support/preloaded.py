"""The template of `@simulated` imports this module. Otherwise the process of each test would do the same for `conftest.py`."""

from tautolog.core import api

api.import_all()
