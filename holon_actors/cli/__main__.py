"""Runs the `holon` command as `python -m holon_actors.cli`, like `python -m holon_actors`."""

from holon_actors.cli.main import main

if __name__ == "__main__":
    main()
