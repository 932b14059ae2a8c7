"""Paths of socket files as processes in other directories know them."""

from pathlib import Path

from holon_transports.endpoints import IpcEndpoint
from holon_transports.errors import InvalidEndpoint

__all__ = ["absolute_endpoint"]


def absolute_endpoint(endpoint: IpcEndpoint) -> IpcEndpoint:
    """Return the endpoint with an absolute path. A relative path is resolved from the current
    directory, without `..` and symbolic links, so that all processes get the same text. Raises
    `InvalidEndpoint` if the working directory was removed.
    """
    path = Path(endpoint.path)
    if not path.is_absolute():
        try:
            path = path.parent.resolve() / path.name
        except FileNotFoundError:
            raise InvalidEndpoint(str(endpoint), "the working directory was removed") from None
    return IpcEndpoint(str(path), endpoint.peer)
