"""The commands print only through `cli/printing.py`, and the source uses only the public names of the Kafka clients."""

import ast
import re
from importlib import import_module
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "reference" / "tautolog"

PRINTS = re.compile(r"print|(click\.)?(echo|secho|echo_via_pager)|sys\.std(out|err)\.write\w*|traceback\.print_\w+")
OF_RICH = re.compile(r"(rich\.\w+\.)?(Console|Text(\.\w+)?)|rich\.(print|get_console)")
DRAWS = {"Live", "Progress", "Status", "track"}
"""These use a console that escapes nothing, unless they get one."""
RAW = {"consume.py", "backup.py"}
"""They write records to standard output."""


def unescaped_output(source, *, raw=False):
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call):
            name = ast.unparse(node.func)
            given = {keyword.arg for keyword in node.keywords}
            if PRINTS.fullmatch(name) or OF_RICH.fullmatch(name) or (name in DRAWS and "console" not in given):
                found.append(name)
        elif (
            isinstance(node, ast.Attribute)
            and not raw
            and re.fullmatch(r"sys\.std(out|err)\.buffer", ast.unparse(node))
        ):
            found.append(ast.unparse(node))
    return found


def test_commands_print_only_through_one_module():
    files = [path for path in (SOURCE / "cli").rglob("*.py") if path.name != "printing.py"]
    found = {path.name: unescaped_output(path.read_text(encoding="utf-8"), raw=path.name in RAW) for path in files}
    assert {name: calls for name, calls in found.items() if calls} == {}


@pytest.mark.parametrize(
    "line", ["click.echo(a)", "print(a)", "sys.stderr.write(a)", "sys.stdout.buffer", "Console()", "Text(a)", "Live(a)"]
)
def test_other_output_is_found(line):
    assert unescaped_output(line)


PUBLIC = {
    "kafka": None,
    "kafka.admin": None,
    "kafka.errors": None,
    "kafka.record": None,
    "kafka.net.sasl.oauth": {"AbstractTokenProvider"},  # the documentation of each client names it
    "aiokafka": None,
    "aiokafka.abc": None,
    "aiokafka.admin": None,
    "aiokafka.errors": None,
    "aiokafka.helpers": None,
    "aiokafka.partitioner": {"DefaultPartitioner"},  # the default of the producer's argument `partitioner`
    "aiokafka.producer.message_accumulator": {"BatchBuilder"},  # under "Other references" in its manual
    "aiokafka.structs": None,
}
"""The documented modules, with their public names if `__all__` does not say them."""


def _is_private(name):
    return name.startswith("_") and not name.endswith("__")


@pytest.fixture(scope="module")
def members():
    """The private attributes and methods that the two libraries have."""
    folders = [Path(import_module(name).__file__).parent for name in ("kafka", "aiokafka")]
    text = "".join(path.read_text(encoding="utf-8") for folder in folders for path in folder.rglob("*.py"))
    return set(filter(_is_private, re.findall(r"(?:self\.|def )(_\w+)", text))) - {"_fields"}  # a named tuple has it


def _is_exported(module, name):
    if module not in PUBLIC:
        return False
    names = PUBLIC[module] or getattr(import_module(module), "__all__", None)
    return not _is_private(name) and (names is None or name in names or module.endswith("errors"))


def private_names(source, members):
    """Imports from other modules of the libraries, and private members that are used on another object or in a subclass."""
    tree, found = ast.parse(source), []
    nodes = list(ast.walk(tree))
    own = {node.name for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}
    own |= {
        node.attr
        for node in nodes
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self"
    }
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and re.match(r"(aio)?kafka\b", node.module or ""):
            names = [one.name for one in node.names if f"{node.module}.{one.name}" not in PUBLIC]
            found += [f"{node.module}.{name}" for name in names if not _is_exported(node.module, name)]
        elif isinstance(node, ast.Import):
            found += [one.name for one in node.names if re.match(r"(aio)?kafka\.", one.name) and one.name not in PUBLIC]
        elif isinstance(node, ast.Call) and ast.unparse(node.func).endswith("import_module"):
            found += [name for name in re.findall(r"'((?:aio)?kafka\.[\w.]*)", ast.unparse(node)) if name not in PUBLIC]
        elif isinstance(node, ast.Attribute) and node.attr in members and node.attr not in own:
            found.append(ast.unparse(node))
        elif isinstance(node, ast.ClassDef) and any("Kafka" in ast.unparse(base) for base in node.bases):
            found += [
                one.name
                for one in node.body
                if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef) and one.name in members
            ]
    return found


@pytest.mark.slow
def test_only_public_names_of_the_clients_are_used(members):
    packages = ("cli", "client", "console", "demo", "local", "experiments", "testing", "worker")
    imitated = SOURCE / "testing/simulation/runtime/confluent"  # its private members are those of our own classes
    sources = {path: path.read_text(encoding="utf-8") for name in packages for path in (SOURCE / name).rglob("*.py")}
    found = {
        str(path.relative_to(SOURCE)): private_names(text, members)
        for path, text in sources.items()
        if "kafka" in text.lower() and path.parent != imitated
    }
    assert {name: names for name, names in found.items() if names} == {}


@pytest.mark.parametrize(
    "line",
    [
        "from kafka.protocol.admin import X",
        "from kafka.admin import NewTopic",
        "import aiokafka.protocol.api",
        "import_module('kafka.protocol.admin')",
        "admin._manager.run()",
        "self._isolation_level",
        "class A(AIOKafkaAdminClient):\n async def _send_request(self): ...",
    ],
)
def test_private_name_is_found(members, line):
    assert private_names(line, members)
