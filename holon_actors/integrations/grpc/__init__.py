"""Serve and call flows over gRPC."""

from holon_actors.integrations.grpc.client import GrpcClient
from holon_actors.integrations.grpc.errors import (
    GrpcCallError,
    GrpcCallTimeout,
    GrpcServerUnreachable,
)
from holon_actors.integrations.grpc.proto_file import proto_of
from holon_actors.integrations.grpc.server import GrpcServer, KeepAlive, server_credentials

__all__ = [
    "GrpcCallError",
    "GrpcCallTimeout",
    "GrpcClient",
    "GrpcServer",
    "GrpcServerUnreachable",
    "KeepAlive",
    "proto_of",
    "server_credentials",
]
