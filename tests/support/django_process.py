"""Runs functions of a test module in a process that has set Django up, because a process can do that only once."""

from __future__ import annotations

import contextlib
import functools
import multiprocessing
import runpy
from concurrent.futures import ProcessPoolExecutor

import hypothesis
import psycopg


@contextlib.contextmanager
def django_process(url):
    """Yield `call(function, *arguments)`. Django's aliases "default" and "second" lead to this database, and keep their connections."""
    with ProcessPoolExecutor(
        1, multiprocessing.get_context("spawn"), _set_up, (url, hypothesis.settings().derandomize)
    ) as pool:
        yield lambda function, *arguments: pool.submit(
            _call, function.__code__.co_filename, function.__name__, arguments
        ).result()


def _set_up(url, derandomize):
    import django
    from django.conf import settings

    options = psycopg.conninfo.conninfo_to_dict(url)
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": options.pop("dbname"),
        "CONN_MAX_AGE": 600,
        "OPTIONS": options,
    }
    settings.configure(DATABASES={"default": database, "second": dict(database)})
    django.setup()
    hypothesis.settings.register_profile("parent", derandomize=derandomize)
    hypothesis.settings.load_profile("parent")


_names_of = functools.cache(runpy.run_path)


def _call(file, name, arguments):
    return _names_of(file)[name](*arguments)
