"""The one build step that pyproject.toml cannot express."""
from pathlib import Path
from shutil import copyfile

from setuptools import setup
from setuptools.command.build_py import build_py


class BuildWithSql(build_py):
    """The SQL files are symbolic links to portable/.

    Where Git makes no links, as on Windows, each is a file that holds its target's path.
    """

    def run(self) -> None:
        super().run()
        for built in Path(self.build_lib, "idem_inbox").glob("*.sql"):
            text = built.read_text(encoding="utf-8")
            if not text.startswith("../"):
                continue
            target = Path("src/idem_inbox", text)
            if not target.is_file():
                raise SystemExit(f"{built.name} is only a link to {text}; build the wheel in a "
                                 "full checkout, with: pip wheel ./clients/python")
            copyfile(target, built)


setup(cmdclass={"build_py": BuildWithSql})
