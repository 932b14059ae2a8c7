"""Makes a Python client of an OpenAPI document with `openapi-python-client`."""

from __future__ import annotations

import importlib
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

__all__ = ["generated_client"]

PACKAGE = "generated"


@contextmanager
def generated_client(document: dict[str, Any], directory: Path) -> Iterator[SimpleNamespace]:
    """Yield the package's clients, `File` and `models`, and the module of each operation under its
    id. Fails if the generator warns or leaves out an operation.
    """
    (directory / "openapi.json").write_text(json.dumps(document))
    (directory / "config.json").write_text('{"post_hooks": []}')  # no formatter
    options = "--path=openapi.json", "--config=config.json", "--meta=none", "--fail-on-warning"
    command = [sys.executable, "-m", "openapi_python_client", "generate", *options]
    ended = subprocess.run(
        [*command, f"--output-path={PACKAGE}"],
        cwd=directory,
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    names = [each["operationId"] for path in document["paths"].values() for each in path.values()]
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        try:
            package = importlib.import_module(PACKAGE)
            yield SimpleNamespace(
                Client=package.Client,
                AuthenticatedClient=package.AuthenticatedClient,
                File=importlib.import_module(f"{PACKAGE}.types").File,
                models=importlib.import_module(f"{PACKAGE}.models"),
                **{
                    name: importlib.import_module(f"{PACKAGE}.api.default.{name}") for name in names
                },
            )
        finally:
            for name in [name for name in sys.modules if name.partition(".")[0] == PACKAGE]:
                del sys.modules[name]
