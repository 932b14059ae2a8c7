"""The `.proto` file of flows, for clients in other languages."""

from __future__ import annotations

import os

from holon_actors.errors import MissingExtra
from holon_actors.serving import Catalog
from holon_actors.serving.catalog import Flows

__all__ = ["SERVICE", "proto_of"]

SERVICE = "holon.Flows"


def proto_of(
    flows: Flows, service: str = SERVICE, *, lock: str | os.PathLike[str] | None = None
) -> str:
    """Return the text of the `.proto` file that describes a `GrpcServer` with these flows, and
    update the `lock` file. Raises `MissingExtra` without grpcio, and `ConfigError` for a name that
    is invalid in gRPC or a change that the lock does not allow.
    """
    try:
        from holon_actors.integrations.grpc import descriptors, proto_text  # noqa: PLC0415
    except ImportError as error:
        raise MissingExtra("grpc", "proto_of") from error
    described = descriptors.file_of(service, descriptors.methods_of(Catalog(flows)), lock)
    return proto_text.proto_text(described.file)
