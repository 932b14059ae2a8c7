"""The version of this release. It has its own module, so that every package can import it."""

__version__ = "0.18.0"
