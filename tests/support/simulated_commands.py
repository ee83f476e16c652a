"""Runs `tautolog` commands against a simulated cluster, within a `@simulated` test."""

import io

from click.testing import CliRunner

from tautolog.cli.main import tautolog


class Commands:
    """The commands connect as the client `shop`."""

    def __init__(self, kafka):
        self._options = ["--bootstrap", kafka.bootstrap, "-X", "client.id=shop"]

    def __call__(self, *arguments, stdin=b""):
        """Return the exit code, and both outputs as one text. `stdin` is bytes or a raw stream."""
        stream = stdin if isinstance(stdin, bytes) else io.BufferedReader(stdin)
        words = [*map(str, arguments), *self._options]
        result = CliRunner().invoke(tautolog, words, input=stream, catch_exceptions=False)
        return result.exit_code, result.output

    def ok(self, *arguments, stdin=b""):
        code, output = self(*arguments, stdin=stdin)
        assert code == 0, output
        return output

    def values(self, topic):
        return self.ok("consume", topic).splitlines()
