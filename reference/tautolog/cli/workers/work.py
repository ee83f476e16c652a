"""`tautolog work MODULE:WORKER…`: run the workers that an application defines."""

from __future__ import annotations

import importlib
import sys
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tautolog.cli.errors import Usage
from tautolog.cli.lasting import lasting_imports
from tautolog.cli.workers.work_launch import launch, worker_options

if TYPE_CHECKING:
    from tautolog.worker import Worker


@click.command()
@click.argument("targets", metavar="MODULE:WORKER…", nargs=-1, required=True)
@click.option(
    "--guarantee",
    type=click.Choice(["at-least-once", "lease", "inbox", "transactional"]),
    help="The processing guarantee.  [default: the worker's setting]",
)
@worker_options
@click.pass_context
def work(context: click.Context, /, targets: tuple[str, ...], **options: Any) -> None:
    """Run the handlers of a worker in its consumer group.

    MODULE is a Python module in the working directory, and WORKER is a Worker in it. Example: shop:worker. The command prints one
    line when the worker is ready. SIGTERM or Ctrl-C stops it cleanly, with exit code 0. A worker without handlers only relays its outbox.
    In a Django project, the command calls django.setup().

    Several workers, each with its own group, run in one process, and stop together. The options apply to all of them.
    """
    context.exit(launch(lambda: list(map(load, targets)), ["work", *targets], **options))


def load(target: str) -> Worker:
    """Import the worker that `MODULE:WORKER` names."""
    try:
        with lasting_imports():
            from tautolog.worker import UsageError, Worker
            from tautolog.worker.django_hooks.setup import with_django
    except ImportError as error:
        raise Usage(str(error)) from error

    module_name, colon, name = target.partition(":")
    if not colon or not name:
        raise Usage(f"{target}: name the module and the worker in it, for example shop:worker")
    sys.path.insert(0, str(Path.cwd()))
    try:
        module = with_django(lambda: importlib.import_module(module_name))
    except UsageError as error:
        raise Usage(f"{target}: {error}") from error
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and f"{module_name}.".startswith(f"{error.name}."):
            raise Usage(f"{target}: there is no module {module_name} in {Path.cwd()}") from error
        raise Usage(f"{target}: module {module_name} cannot be imported: {_describe(error)}") from error
    worker = getattr(module, name, None)
    if not isinstance(worker, Worker):
        found = [other for other, value in vars(module).items() if isinstance(value, Worker)]
        hint = f"; it has {', '.join(found)}" if found else ""
        raise Usage(f"{target}: module {module_name} has no Worker named {name}{hint}")
    return worker


def _describe(error: Exception) -> str:
    """Describe an error in the code of the application, with its place."""
    place = traceback.extract_tb(error.__traceback__)[-1]
    if isinstance(error, SyntaxError):  # its text has the place
        return f"SyntaxError: {error}"
    return f"{type(error).__name__}: {error} ({place.filename}, line {place.lineno})"
