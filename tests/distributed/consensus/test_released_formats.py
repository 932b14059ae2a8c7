"""What members of released versions have stored is read, whatever their classes are called now."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.distributed.consensus.stored.stores import YEARS, Price, Stock, contents

STORED = Path(__file__).with_name("stored")
TEXTS = {f"text/{number}": f"grüße {number} " * 20 for number in range(1, 12)}


@pytest.mark.parametrize("release", ["release_0_1_0"])
async def test_a_folder_of_a_release_opens_whole(release: str, tmp_path: Path) -> None:
    folder = shutil.copytree(STORED / release, tmp_path / "a")
    assert await contents(folder) == {
        "items": {"alive": "a", "price": Price(5), **TEXTS},
        "lock": (1, YEARS, ["alive"], ["nightly"]),
        "revision": 16,
        "priced": True,
        "shelf": [Stock(f"ding {number}", Price(number)) for number in range(12)],
        "size": 13,
    }
