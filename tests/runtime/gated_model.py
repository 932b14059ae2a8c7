"""A stand-in for a model in a worker process, whose calls end when a test lets them."""

from __future__ import annotations

import os
from pathlib import Path

from holon_actors import needs, resource
from tests.runtime.sample_stages import wait_for
from tests.support.waiting import until


@resource
def model() -> int:
    return os.getpid()


def predict(path: str, *, pid: int = needs(model)) -> int:
    """Return the ID of the process with the model. With a path, first wait at that `Gate`."""
    if path:
        Path(f"{path}.begun").touch()
        wait_for(Path(f"{path}.open").exists)
        Path(f"{path}.ended").touch()
    return pid


async def predict_async(path: str, *, pid: int = needs(model)) -> int:
    return predict(path, pid=pid)


def predict_all(paths: list[str], *, pid: int = needs(model)) -> list[int]:
    return [predict(path, pid=pid) for path in paths]


class Gate:
    """Holds the call of `predict` that has `path` as its input."""

    def __init__(self, directory: Path, name: str = "gate") -> None:
        self.path = str(directory / name)

    def has_begun(self) -> bool:
        return Path(f"{self.path}.begun").exists()

    def has_ended(self) -> bool:
        return Path(f"{self.path}.ended").exists()

    async def wait_begun(self) -> None:
        await until(self.has_begun)

    def open(self) -> None:
        Path(f"{self.path}.open").touch()
