"""Flow files are loaded as parts of the user's program."""

import pytest

SPAWNING = """
import multiprocessing
from holon_actors import flow
from factor import FACTOR

def scaled(x):
    return x * FACTOR

@flow
def all_scaled(count: int) -> list[int]:
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.map(scaled, range(count))
"""


@pytest.mark.system
def test_processes_that_a_flow_starts_import_its_file_and_neighbours(real_holon, tmp_path):
    (tmp_path / "north").mkdir()
    (tmp_path / "north/factor.py").write_text("FACTOR = 10\n")
    (tmp_path / "north/main.py").write_text(SPAWNING)
    ended = real_holon("run", "north/main.py", "--input", "3", "--json")
    assert (ended.code, ended.out, ended.err) == (0, "[0, 10, 20]\n", "")


def test_a_file_in_a_package_imports_relatively(holon, tmp_path):
    flow = "@flow\ndef scaled(x: int) -> str:\n    return f'{__name__} {x * RATE}'\n"
    files = {
        "__init__.py": "",
        "rates.py": "RATE = 10\n",
        "main.py": f"from holon_actors import flow\nfrom .rates import RATE\n{flow}",
    }
    (tmp_path / "shed").mkdir()
    for name, text in files.items():
        (tmp_path / "shed" / name).write_text(text)
    assert holon("run", "shed/main.py", "--input", "2").out == '"shed.main 20"\n'
