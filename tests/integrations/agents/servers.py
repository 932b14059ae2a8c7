"""Servers on loopback that stand in for OpenAI and for an MCP server with sessions."""

import json
import threading
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from uuid import uuid4

from openai import AsyncOpenAI


class _Handler(BaseHTTPRequestHandler):
    def log_message(self, *args): ...

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.handle_post(self, request)

    def do_GET(self):
        self.respond(405, {})

    def do_DELETE(self):
        self.server.closed_sessions.release()
        with suppress(ConnectionError):  # The client does not read the body.
            self.respond(200, {})

    def respond(self, status, body, headers=None):
        """Send JSON, or server-sent events if the body is a list."""
        if isinstance(body, list):
            content_type = "text/event-stream"
            text = "".join(f"data: {json.dumps(event)}\n\n" for event in body)
        else:
            content_type = "application/json"
            text = json.dumps(body)
        self.send_response(status)
        for name, value in {"content-type": content_type, **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())


class _Server(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/v1"

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *error):
        self.shutdown()
        self.server_close()


@dataclass
class Failure:
    status: int
    headers: dict = field(default_factory=dict)


def says(text):
    content = [{"type": "output_text", "text": text, "annotations": []}]
    fields = {"id": "msg_1", "role": "assistant", "status": "completed", "content": content}
    return {"type": "message", **fields}


def calls(tool, **arguments):
    fields = {"id": f"fc_{tool}", "call_id": f"call_{tool}", "status": "completed"}
    return {"type": "function_call", "name": tool, "arguments": json.dumps(arguments), **fields}


def tool_outputs(request):
    return [item["output"] for item in request["input"] if "output" in item]


def tool_names(request):
    return [tool.get("name") for tool in request.get("tools", ())]


class ModelServer(_Server):
    """`reply(request)` returns a `Failure`, the items of a response, or a dict as the body."""

    def __init__(self, reply):
        super().__init__()
        self.reply = reply
        self.requests = []

    def client(self):
        return AsyncOpenAI(base_url=self.url, api_key="none", max_retries=0)

    def handle_post(self, handler, request):
        self.requests.append(request)
        reply = self.reply(request)
        if isinstance(reply, Failure):
            handler.respond(reply.status, {"error": {"message": "failed"}}, reply.headers)
        elif isinstance(reply, dict):
            handler.respond(200, reply)
        elif request.get("stream"):
            handler.respond(200, _events_of(reply))
        else:
            handler.respond(200, _response_of(reply))


def _response_of(items):
    usage = {
        "input_tokens": 10,
        "input_tokens_details": {"cached_tokens": 1},
        "output_tokens": 5,
        "output_tokens_details": {"reasoning_tokens": 2},
        "total_tokens": 15,
    }
    header = {"id": "resp_1", "object": "response", "created_at": 1, "model": "m"}
    return {**header, "status": "completed", "output": items, "usage": usage}


def _events_of(items):
    events = [{"type": "response.created", "response": _response_of([])}]
    for index, item in enumerate(items):
        target = {"item_id": item["id"], "output_index": index, "content_index": 0}
        for content in item.get("content", ()):
            delta = {"type": "response.output_text.delta", **target}
            events.extend({**delta, "delta": letter} for letter in content["text"])
        events.append({"type": "response.output_item.done", "output_index": index, "item": item})
    events.append({"type": "response.completed", "response": _response_of(items)})
    return [{**event, "sequence_number": number} for number, event in enumerate(events)]


class CounterServer(_Server):
    """An MCP server whose tool `count` returns how often its session has called it."""

    def __init__(self):
        super().__init__()
        self.counts = Counter()
        self.loses_sessions = False  # after their first call, as in a restart
        self.closed_sessions = threading.Semaphore(0)

    def wait_for_closed_session(self):
        assert self.closed_sessions.acquire(timeout=30)

    def handle_post(self, handler, request):
        session = handler.headers["mcp-session-id"] or uuid4().hex
        headers = {"mcp-session-id": session}
        if "id" not in request:
            handler.respond(202, {}, headers)
            return
        if self.loses_sessions and self.counts[session]:
            handler.respond(404, {})
            return
        reply = self._reply_to(request["method"], session)
        handler.respond(200, {"jsonrpc": "2.0", "id": request["id"], **reply}, headers)

    def _reply_to(self, method, session):
        if method == "initialize":
            server = {"serverInfo": {"name": "counter", "version": "1"}, "instructions": "Count."}
            capabilities = {"capabilities": {"tools": {}}, "protocolVersion": "2025-06-18"}
            return {"result": server | capabilities}
        if method == "tools/list":
            return {"result": {"tools": [{"name": "count", "inputSchema": {"type": "object"}}]}}
        if method == "tools/call":
            self.counts[session] += 1
            return {"result": {"content": [{"type": "text", "text": str(self.counts[session])}]}}
        return {"error": {"code": -32601, "message": "no such method"}}
