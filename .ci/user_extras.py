"""Print the extras that users install, separated by commas."""

import sys
import tomllib
from pathlib import Path

FOR_WORK_ON_HOLON = {"bench", "dev", "search"}

project = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))["project"]
extras = project["optional-dependencies"].keys() - FOR_WORK_ON_HOLON
sys.stdout.write(",".join(sorted(extras)))
