"""Edits an actor's module between two cells of IPython."""

import os
from pathlib import Path

os.environ["IPYTHONDIR"] = "ipython"


def run_cells():
    from IPython.core.interactiveshell import InteractiveShell

    shell = InteractiveShell.instance()
    setup = "%load_ext autoreload\n%autoreload 2\nimport holon_actors, meters"
    cell = """
async with holon_actors.ActorSystem("cells") as system:
    print(await system.spawn(meters.Meter).ask(meters.Meter.add(1)))
"""
    shell.run_cell(setup).raise_error()
    shell.run_cell(cell).raise_error()
    module = Path("meters.py")
    module.write_text(module.read_text().replace("+= amount", "+= 10 * amount"))
    shell.run_cell(cell).raise_error()


run_cells()
