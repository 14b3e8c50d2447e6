"""The declarations that have to follow the code and the manual: extras, and options' names."""
import ast
import inspect
import re
import sys
import tomllib

from idem_inbox.psycopg import Relay, Runner
from idem_inbox.sources.options import RelayOptions, RunnerOptions
from manual import TOP, examples

PROJECT = tomllib.loads((TOP / "clients/python/pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
PAGES = [TOP / "README.md", TOP / "clients/python/README.md", *TOP.glob("docs/**/*.md")]


def modules_of(extra):
    for requirement in EXTRAS[extra]:
        yield re.match(r"[\w-]+", requirement)[0].replace("-", "_")
        if re.match(r"psycopg\[.*pool", requirement):
            yield "psycopg_pool"


def test_an_extra_supplies_whatever_the_manual_imports():
    imported = set()
    for node in (node for page in PAGES for code in examples(page, "python")
                 for node in ast.walk(ast.parse(code))):
        if isinstance(node, ast.Import):
            imported |= {each.name.partition(".")[0] for each in node.names}
        elif isinstance(node, ast.ImportFrom):
            imported.add(node.module.partition(".")[0])
    supplied = {module for extra in EXTRAS if extra != "test" for module in modules_of(extra)}
    for_tests = {"pytest", "pytest_asyncio"} & set(modules_of("test"))
    # The reader's own application, its copy of once(), its migration tool, and the HTTP client with
    # which it calls a payment provider.
    readers_own = {"shop", "billing", "once", "alembic", "requests"}
    assert imported - sys.stdlib_module_names - supplied - for_tests == {"idem_inbox", *readers_own}


def test_the_manuals_commands_name_extras_that_exist():
    named = {extra for page in PAGES
             for extras in re.findall(r"pip install .*\[(.*?)\]['\"]", page.read_text())
             for extra in extras.split(",")}
    assert "binary" in named and named <= EXTRAS.keys()


def test_type_checkers_know_every_option():
    def options(kind):
        return set(inspect.signature(kind).parameters) - {"handler", "sender"}

    assert (RunnerOptions.__optional_keys__, RelayOptions.__optional_keys__) == (
        options(Runner), options(Relay))
