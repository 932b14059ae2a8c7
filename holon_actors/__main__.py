"""Runs the `holon` command as `python -m holon_actors`, for when the script is not on PATH."""

from holon_actors.cli.main import main

if __name__ == "__main__":
    main()
