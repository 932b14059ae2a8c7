"""The hidden fields and secrets of a served durable flow."""

import pytest
from pydantic import BaseModel, Field, SecretStr, field_serializer

from holon_actors import flow, flows
from tests.integrations.http.kit import serving

WAIT = {"Prefer": "wait=60"}


class Card(BaseModel):  # no type hint of a flow names it
    number: str
    pin: str = Field(exclude=True)

    @field_serializer("number")
    def _last_digits(self, number: str) -> str:
        return number[-2:]


@flow
async def _issue(number: str) -> None:
    flows.emit([Card(number=number, pin="p1n")])
    flows.set_progress(Card(number=number, pin="p1n"))


@flow(durable=True)
async def issue(number: str) -> None:
    await _issue(number)


@flow(durable=True)
async def log_in(user: str, key: SecretStr | None = None) -> str:
    return user


@pytest.mark.system
async def test_output_and_progress_hide_fields_of_a_class_that_no_hint_names(tmp_path):
    async with serving([issue], store=tmp_path / "jobs.db") as send:
        job = (await send("POST /issue", json="visa-42")).headers["Location"]
        stream = (await send(f"GET {job}/stream")).body
        assert b'"42"' in stream
        assert b"visa" not in stream
        assert b"p1n" not in stream
        assert (await send(f"GET {job}")).body["progress"] == {"number": "42"}


@pytest.mark.system
async def test_a_secret_that_no_job_can_store_is_a_fault_of_the_server(tmp_path, caplog):
    async with serving([log_in], store=tmp_path / "jobs.db") as send:
        assert "durable flow 'log_in' takes a secret" in caplog.text
        assert (await send("POST /log_in", json={"user": "ada"}, headers=WAIT)).body == "ada"
        assert (await send("POST /log_in", json={"user": "ada", "key": "k3y"})).status == 500
        assert (await send("POST /log_in", json={"key": "k3y"})).status == 422
    assert "SecretStr cannot be serialized" in caplog.text
    assert "k3y" not in caplog.text
