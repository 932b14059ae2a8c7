"""The tests of this directory need PyTorch. `.ci/run torch` installs it, and runs them."""

from importlib.util import find_spec

collect_ignore_glob = ["test_*.py"] if find_spec("torch") is None else []
