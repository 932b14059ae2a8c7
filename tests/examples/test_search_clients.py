"""The reference application, called by clients that other tools make of its descriptions."""

from __future__ import annotations

import importlib
import io
import subprocess
import sys
from pathlib import Path

import grpc
import httpx
import pytest
import schemathesis
from grpc_tools import protoc
from hypothesis import HealthCheck, given, settings
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi import checks

from tests.examples.served_search import ADA, BOB, SERVE, served
from tests.support.generated_client import generated_client
from tests.support.soak import runs

pytestmark = [pytest.mark.system, pytest.mark.timeout(300), pytest.mark.full]

TEXT = "Le café crème se sert très chaud."
DIRECT = {"trust_env": False}  # no proxy


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


@pytest.fixture(scope="module")
def lock(tmp_path_factory):
    return tmp_path_factory.mktemp("search") / "holon.lock"


@pytest.fixture(scope="module")
def server(lock):
    with served(lock.parent, "--grpc=0", "--processes=2", f"--proto-lock={lock}") as said:
        yield said


@pytest.fixture(scope="module")
def document(server):
    url = f"{server['http']}/openapi.json"
    return httpx.get(url, headers=bearer(ADA), timeout=None, **DIRECT).raise_for_status().json()


def test_a_generated_client_calls_every_route(server, document, tmp_path):
    with (
        generated_client(document, tmp_path) as api,
        api.AuthenticatedClient(server["http"], ADA, httpx_args=DIRECT) as ada,
        api.AuthenticatedClient(server["http"], BOB, httpx_args=DIRECT) as bob,
        api.AuthenticatedClient(server["http"], "wrong", httpx_args=DIRECT) as stranger,
    ):
        content = TEXT.encode() + b" " * 2_000_000  # more than other routes take
        body = api.models.UploadBody(api.File(io.BytesIO(content), "café.txt", "text/plain"))
        created = api.upload.sync_detailed(client=ada, body=body)
        stored = created.parsed
        assert (created.status_code, stored.name, stored.passages) == (201, "café.txt", 1)

        assert api.search.sync(client=stranger, text="crème").status == 401
        assert api.search.sync(client=ada, text="crème", limit=0).status == 422
        assert api.search.sync(client=bob, text="crème") == []
        for operation in (api.document, api.download, api.delete):
            assert operation.sync(stored.id, client=bob).status == 404

        (hit,) = api.search.sync(client=ada, text="crème", limit=1)
        assert (hit.document, hit.text) == (stored.id, TEXT)
        assert api.document.sync(stored.id, client=ada) == stored
        assert api.download.sync(stored.id, client=ada).payload.read() == content
        assert api.delete.sync_detailed(stored.id, client=ada).status_code == 204
        assert api.document.sync(stored.id, client=ada).detail == f"no document {stored.id}"


@pytest.fixture
def compiled(server, lock, tmp_path, monkeypatch):
    """The messages and the stub that `protoc` makes of `--proto`."""
    before = lock.read_text()
    proto = subprocess.check_output([*SERVE, "--proto", f"--proto-lock={lock}"])
    assert lock.read_text() == before
    (tmp_path / "search_api.proto").write_bytes(proto)
    included = [f"-I{tmp_path}", f"-I{Path(protoc.__file__).parent / '_proto'}"]
    outputs = [f"--python_out={tmp_path}", f"--grpc_python_out={tmp_path}"]
    assert protoc.main(["protoc", *included, *outputs, "search_api.proto"]) == 0
    monkeypatch.syspath_prepend(tmp_path)
    messages, services = map(importlib.import_module, ["search_api_pb2", "search_api_pb2_grpc"])
    with grpc.insecure_channel(server["grpc"], [("grpc.enable_http_proxy", 0)]) as channel:
        yield messages, services.FlowsStub(channel)
    del sys.modules[messages.__name__], sys.modules[services.__name__]


def test_a_client_compiled_by_protoc_calls_every_flow(compiled):
    messages, stub = compiled

    def call(token, name, /, **fields):
        request = getattr(messages, f"{name}Request")(**fields)
        metadata = [("authorization", f"Bearer {token}")]
        try:
            return getattr(stub, name)(request, metadata=metadata).result
        except grpc.RpcError as error:
            return error.code()

    content = b"Knead the dough."
    stored = call(ADA, "upload", file=content, name="bread.txt")
    assert (stored.name, stored.passages) == ("bread.txt", 1)

    assert call("wrong", "search", text="dough") == grpc.StatusCode.UNAUTHENTICATED
    assert call(ADA, "upload", file=content) == grpc.StatusCode.INVALID_ARGUMENT
    for name in ("document", "download", "delete"):
        assert call(BOB, name, id=stored.id) == grpc.StatusCode.NOT_FOUND

    assert call(ADA, "search", text="dough")[0].document == stored.id
    assert call(ADA, "document", id=stored.id).name == "bread.txt"
    assert call(ADA, "download", id=stored.id) == content
    assert not isinstance(call(ADA, "delete", id=stored.id), grpc.StatusCode)
    assert call(ADA, "document", id=stored.id) == grpc.StatusCode.NOT_FOUND


@pytest.mark.matrix
@pytest.mark.parametrize("name", ["upload", "search", "document", "download", "delete"])
def test_schemathesis_gets_only_answers_of_the_schema(name, server, document):
    open_to_all = document | {"security": []}  # otherwise invalid requests get invalid tokens
    operation = schemathesis.openapi.from_dict(open_to_all).find_operation_by_id(name)
    wanted = [
        checks.status_code_conformance,
        checks.content_type_conformance,
        checks.response_schema_conformance,
    ]
    valid, invalid = (operation.as_strategy(mode) for mode in schemathesis.GenerationMode)

    @given(valid | invalid)
    @settings(max_examples=runs(300, quick=15), suppress_health_check=list(HealthCheck))
    def answers(case):
        response = case.call(base_url=server["http"], headers=bearer(ADA), timeout=120)
        assert response.status_code != 401
        # A caller may ask for less time than any flow, or the store of its key, needs.
        is_late = response.status_code in (503, 504) and "Request-Timeout" in (case.headers or {})
        case.validate_response(response, checks=wanted + ([] if is_late else [not_a_server_error]))

    answers()


def test_without_authentication_every_route_is_refused(tmp_path):
    with (
        served(tmp_path, authenticate=False) as said,
        httpx.Client(base_url=said["http"], headers=bearer(ADA), timeout=None, **DIRECT) as client,
    ):
        answers = [
            client.post("/documents", files={"file": ("a.txt", b"text")}),
            *map(client.get, ["/search?text=a", "/documents/1", "/documents/1/text"]),
            client.delete("/documents/1"),
        ]
    assert [each.status_code for each in answers] == [401] * 5
