"""Fixtures for the tests of this directory."""

from tests.integrations.http.kit import in_each_shell

__all__ = ["in_each_shell"]
