"""A folder of the package imports only from those before it, and no imports form a circle."""
import ast
import gc
from graphlib import TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import idem_inbox

PACKAGE = Path(idem_inbox.__file__).parent
LAYERS = ["messages", "runtime", "order", "database", "outbox", "hosting", "runner", "inbox",
          "sources", "relay_command", "console"]


def setup_function():
    gc.collect()  # In Python 3.11, the finalizers of earlier tests can break ast.parse().


def imported_names(path):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = resolve_name("." * node.level + (node.module or ""),
                                  f"idem_inbox.{path.parent.name}")
            yield from (f"{module}.{each.name}" for each in node.names)


def test_imports_run_one_way():
    files = list(PACKAGE.glob("*/*.py"))
    assert {path.parent.name for path in files} == set(LAYERS)
    for path in files:
        later = tuple(f"idem_inbox.{name}." for name in LAYERS[LAYERS.index(path.parent.name) + 1:])
        assert [name for name in imported_names(path) if f"{name}.".startswith(later)] == [], path


def test_no_modules_import_each_other():
    files = {f"idem_inbox.{path.parent.name}.{path.stem}": path for path in PACKAGE.glob("*/*.py")}
    imports = {module: {".".join(name.split(".")[:3]) for name in imported_names(path)}
               for module, path in files.items()}
    assert "idem_inbox.messages.handling" in imports["idem_inbox.messages.types"]
    TopologicalSorter(imports).prepare()  # raises CycleError
