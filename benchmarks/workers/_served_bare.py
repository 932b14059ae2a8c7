"""Servers without a framework: `_served_bare aiohttp|grpc [uvloop]`. They run until killed."""

import asyncio
import sys
from typing import Any


async def _aiohttp() -> None:
    from aiohttp import web
    from pydantic import TypeAdapter

    from benchmarks.workers._served_models import ORDERS, Order

    to_json = TypeAdapter(list[Order]).dump_json

    async def add(request: web.Request) -> web.Response:
        pair = await request.json()
        return web.json_response(pair["x"] + pair["y"])

    async def orders(request: web.Request) -> web.Response:
        await request.json()
        return web.json_response(body=to_json(ORDERS))

    application = web.Application()
    application.router.add_post("/add", add)
    application.router.add_post("/orders", orders)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    await asyncio.Event().wait()


def _messages() -> tuple[Any, Any]:
    """The classes of the request and the reply, with the fields that Holon gives `add`."""
    from google.protobuf import message_factory
    from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

    file = FileDescriptorProto(name="bare.proto", syntax="proto3")
    for name, fields in {"Request": ("x", "y"), "Reply": ("result",)}.items():
        message = file.message_type.add(name=name)
        for number, field in enumerate(fields, start=1):
            message.field.add(name=field, number=number, type=FieldDescriptorProto.TYPE_INT64)
    classes = message_factory.GetMessages([file])
    return classes["Request"], classes["Reply"]


async def _grpc() -> None:
    import grpc

    request_class, reply_class = _messages()

    async def add(request: Any, _context: object) -> Any:
        return reply_class(result=request.x + request.y)

    method = grpc.unary_unary_rpc_method_handler(
        add, request_class.FromString, reply_class.SerializeToString
    )
    methods = {"add": method, "add_async": method}
    server = grpc.aio.server()
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("holon.Flows", methods),))
    server.add_insecure_port("127.0.0.1:0")
    await server.start()
    await server.wait_for_termination()


if __name__ == "__main__":
    main = {"aiohttp": _aiohttp, "grpc": _grpc}[sys.argv[1]]
    if "uvloop" in sys.argv[2:]:
        import uvloop

        uvloop.run(main())
    else:
        asyncio.run(main())
