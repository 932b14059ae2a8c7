"""The `holon` command: a thin layer over flows, runtime and viz.

`main.py` finds the command, and `commands/` has one file per command. The other modules hold what
the commands share: exit codes, input, output and signal handling. This package is not a public API:
import what you need from the other packages.

Rule: importing `holon_actors.cli.main` imports click and nothing heavier, so that `--help` is fast.

Where to make a change:

- How a spreadsheet is read: `input/tables.py` decides, and `formats/sheets.py` reads it.
"""

__all__: list[str] = []
