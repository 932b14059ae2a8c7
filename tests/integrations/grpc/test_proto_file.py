"""The `.proto` file of flows, as compilers of other languages read it."""

from __future__ import annotations

import importlib
import sys
from dataclasses import make_dataclass
from pathlib import Path
from typing import Any

import grpc
import pytest

from holon_actors import flow
from holon_actors.integrations.grpc import GrpcServer, proto_of
from tests.integrations.grpc.test_types import VALUES, Point, Tree, echo

protoc = pytest.importorskip("grpc_tools.protoc")


@flow
def odd(
    message: int,
    optional: Tree,
    google: Point,
    returns: list[Point],
    Point: int,
    TagsEntry: int,
    tags: dict[str, int],
    _x: int,
    x: int,
) -> dict[str, Tree]:
    return {"a": optional}


@pytest.mark.slow
async def test_compiled_messages_are_those_of_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flows = {f"echo{number}": echo(kind) for number, (kind, _, _) in enumerate(VALUES)}
    flows |= {"rpc": odd, "stream": odd, "rpcRequest": odd}
    for word in ("message", "optional", "string"):
        flows[f"echo_{word}"] = echo(make_dataclass(word, [("x", int)]))
    (tmp_path / "shop_flows.proto").write_text(proto_of(flows, "shop.Flows"))
    built_in = Path(protoc.__file__).parent / "_proto"
    options = [f"-I{tmp_path}", f"-I{built_in}", f"--python_out={tmp_path}"]
    assert protoc.main(["protoc", *options, "shop_flows.proto"]) == 0
    monkeypatch.syspath_prepend(tmp_path)
    made: Any = importlib.import_module("shop_flows_pb2")
    del sys.modules["shop_flows_pb2"]
    assert made.echo_stringReply(result={"x": 1}).result.x == 1

    async with (
        GrpcServer(flows=flows, service="shop.Flows") as server,
        grpc.aio.insecure_channel(server.address) as channel,
    ):
        call = channel.unary_unary(
            "/shop.Flows/rpc", made.rpcRequest.SerializeToString, made.rpcReply.FromString
        )
        request = made.rpcRequest(message=0, Point=0, TagsEntry=0, _x=0, x=0)
        request.optional.name = "root"
        request.optional.children.add(name="leaf")
        request.google.x = 1
        request.tags.struct_value.SetInParent()
        reply = await call(request)
        assert reply.result["a"].children[0].name == "leaf"
