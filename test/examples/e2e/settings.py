"""What ./run has chosen, and where things are."""
import os
from pathlib import Path

TOP = Path(__file__).resolve().parents[3]
EXAMPLES = TOP / "examples"
HERE = TOP / "test/examples/e2e"
SANDBOX = Path(os.environ["IDEM_SANDBOX"])

EDITION = os.environ.get("EDITION") or "extension"
MESSAGE_COUNT = int(os.environ.get("MESSAGES") or 1000)
IN_SID = bool(os.environ.get("IN_SID"))  # the root of SUITE=drivers, which has today's libraries
HAS_DOTNET = (SANDBOX / "dotnet").exists()


def port(name):
    """Returns one that ./run has reserved, such as "HTTP"."""
    return int(os.environ[f"{name}_PORT"])
