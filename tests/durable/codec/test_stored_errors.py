import asyncio
import json
import pickle
import subprocess
import threading
import traceback
import urllib.error
from dataclasses import dataclass
from http import HTTPStatus

import httpx
import pydantic
import pytest
import requests
from pydantic_core import PydanticCustomError

from holon_actors import NotFound, Rejected
from holon_actors.flows import FlowTimeout, failure_path
from holon_actors.flows.errors import set_failure_path
from holon_actors.persistence.codec.stored_errors import (
    dump_error,
    error_text,
    error_traceback,
    load_error,
)


@dataclass
class Card:
    last: str


class Declined(ValueError):
    def __init__(self, card: Card, *, code: int):
        super().__init__(f"card {card.last} declined")
        self.card, self.code, self.lock = card, code, threading.Lock()


@dataclass(frozen=True, slots=True)
class Frozen(Exception):
    amount: int


class FromClient(Exception):
    def __init__(self):
        self.client = threading.Lock()

    def __str__(self):
        return f"locked: {self.client.locked()}"


class Unprintable(Exception):
    def __str__(self):
        raise RuntimeError

    def __bool__(self):
        return False


class Form(pydantic.BaseModel):
    age: int = pydantic.Field(gt=0)
    name: str
    code: str

    @pydantic.field_validator("name")
    @classmethod
    def _name(cls, name):
        raise ValueError("taken")

    @pydantic.field_validator("code")
    @classmethod
    def _code(cls, code):
        raise PydanticCustomError("bad_code", "{code} is unknown", {"code": code})


def raised(function, *args, **kwargs):
    try:
        function(*args, **kwargs)
    except Exception as error:  # noqa: BLE001
        return error
    raise AssertionError


def fail(error):
    raise error


def copied(error):
    return load_error(dump_error(error))


def http_error():
    response = httpx.Response(503, request=httpx.Request("GET", "http://127.0.0.1:1/"))
    return raised(response.raise_for_status)


@pytest.mark.parametrize(
    ("make", "attributes"),
    [
        (lambda: raised(open, "/no/such/file"), ["errno", "filename", "strerror", "args"]),
        (lambda: OSError("plain"), ["errno", "args"]),
        (lambda: KeyError(("a", 1)), ["args"]),
        (lambda: KeyError(threading.Lock()), []),
        (lambda: raised(b"\xff".decode), ["object", "start", "reason"]),
        (lambda: raised(compile, "1 +", "f.py", "exec"), ["lineno", "msg"]),
        (lambda: raised(json.loads, "{"), ["pos", "doc"]),
        (lambda: raised(__import__, "no_such_module"), ["name"]),
        (lambda: subprocess.CalledProcessError(2, ["ls"], b"out"), ["returncode", "output"]),
        (lambda: Declined(Card("42"), code=51), ["card", "code", "args"]),
        (lambda: Declined(Card("42"), code=HTTPStatus.GONE), ["code"]),
        (lambda: Frozen(5), ["amount"]),
        (lambda: FlowTimeout("f", 2), ["flow", "seconds"]),
        (lambda: NotFound("no order"), ["args"]),
        (http_error, ["args"]),
        (lambda: requests.ConnectionError(OSError(111, "refused")), []),
        (lambda: requests.JSONDecodeError("bad", "{", 1), ["pos"]),
        (lambda: raised(Form, age=0, name="a", code="x"), ["title"]),
        (lambda: raised(Form, age=threading.Lock()), ["title"]),
    ],
)
def test_an_exception_keeps_its_class_message_and_attributes(make, attributes):
    error = make()
    data = dump_error(error)
    again = load_error(data)
    assert type(again) is type(error)
    assert str(again) == str(error)
    assert [getattr(again, n) for n in attributes] == [getattr(error, n) for n in attributes]
    assert error_text(data) == f"{type(error).__name__}: {error}"
    assert dump_error(again) == data


def test_a_validation_error_keeps_its_details():
    error = raised(Form, age=0, name="a", code="x")
    assert copied(error).json() == error.json()


def test_a_message_that_needs_a_lost_attribute_stays_the_same():
    again = copied(FromClient())
    assert isinstance(again, FromClient)
    assert (type(again).__name__, str(again)) == ("FromClient", "locked: False")
    assert str(pickle.loads(pickle.dumps(again))) == "locked: False"


def test_an_exception_that_delegates_to_a_lost_attribute_can_be_printed():
    with urllib.error.HTTPError("http://127.0.0.1:1/", 404, "Not Found", {}, None) as error:
        again = copied(error)
    assert isinstance(again, urllib.error.HTTPError)
    assert again.code == 404
    assert "HTTP Error 404: Not Found" in "".join(traceback.format_exception(again))


def test_an_unknown_class_keeps_its_name_message_and_nearest_base():
    data = dump_error(raised(fail, Declined(Card("42"), code=51)))
    data = data.replace(b"Declined", b"Rejekted").replace(b"Card", b"Kart")
    again = load_error(data)
    assert isinstance(again, ValueError)
    assert not isinstance(again, Declined)
    assert (type(again).__name__, str(again), again.code) == ("Rejekted", "card 42 declined", 51)
    restored = dump_error(again).replace(b"Rejekted", b"Declined").replace(b"Kart", b"Card")
    assert type(load_error(restored)) is Declined
    assert load_error(restored).card == Card("42")


def test_the_class_of_a_library_is_not_taken_for_that_of_another():
    data = dump_error(requests.ConnectionError("down")).replace(b"requests.", b"rekwests.")
    again = load_error(data)
    assert isinstance(again, OSError)
    assert not isinstance(again, requests.ConnectionError | ConnectionError)


def test_a_class_that_is_made_for_each_client_is_the_one_that_was_raised():
    def client_class():
        return type("NoSuchKey", (LookupError,), {"__module__": "sdk.errorfactory"})

    first, second = client_class(), client_class()
    assert type(copied(first("k"))) is first
    assert type(copied(second("k"))) is second


@pytest.mark.parametrize("error", [SystemExit(3), KeyboardInterrupt(), asyncio.CancelledError()])
def test_exceptions_that_end_a_program_or_task_become_ordinary_ones(error):
    again = copied(error)
    assert isinstance(again, Exception)
    assert not isinstance(again, type(error))
    assert (type(again).__name__, str(again)) == (type(error).__name__, str(error))


def test_notes_path_cause_and_traceback_are_kept():
    def charge():
        try:
            {}["card"]
        except KeyError as cause:
            raise ValueError("no card") from cause

    error = raised(charge)
    error.add_note("order 17")
    set_failure_path(error, "pipe[1]/charge")
    again = copied(raised(fail, copied(error)))
    assert failure_path(again) == "pipe[1]/charge"
    assert type(again.__cause__) is KeyError
    for text in ("".join(traceback.format_exception(again)), error_traceback(dump_error(again))):
        for part in ('{}["card"]', 'raise ValueError("no card")', "order 17", "in fail", "direct"):
            assert text.count(part) == 1, text


def test_groups_keep_their_members():
    group = ExceptionGroup("two", [KeyError(1), ExceptionGroup("inner", [Frozen(2)])])
    again = copied(group)
    assert (type(again), str(again)) == (ExceptionGroup, str(group))
    assert again.subgroup(Frozen).exceptions[0].exceptions[0].amount == 2
    mixed = copied(BaseExceptionGroup("exit", [SystemExit(1), KeyError(1)]))
    assert isinstance(mixed, ExceptionGroup)
    assert mixed.subgroup(KeyError) is not None


@pytest.mark.slow
def test_huge_cyclic_and_broken_exceptions_are_stored_within_bounds():
    huge = ValueError("x" * 5_000_000)
    huge.body, huge.itself, huge.__cause__ = b"x" * 5_000_000, huge, huge
    chain = ValueError(0)
    for number in range(2000):
        outer = ValueError(number)
        outer.__cause__, outer.inner, chain = chain, chain, outer
    many = ExceptionGroup("many", [*[ValueError("y" * 5000)] * 1500, KeyError(1)])
    for error in (huge, chain, many, Unprintable(), OSError("\udcff")):
        data = dump_error(error)
        assert len(data) < 2_000_000
        assert isinstance(load_error(data), type(error))
    assert copied(many).subgroup(KeyError) is not None


FORMAT_1 = bytes.fromhex(
    "01920087a7636c61737365739293ba6275696c74696e732e46696c654e6f74466f756e644572726f72b146696c65"
    "4e6f74466f756e644572726f72c293b06275696c74696e732e4f534572726f72a74f534572726f72c2a474657874"
    "b55b4572726e6f20325d206e6f3a2027612e63737627a46172677392c403920002c4059200a26e6faa6174747269"
    "627574657383a56572726e6fc403920002a87374726572726f72c4059200a26e6fa866696c656e616d65c4089200"
    "a5612e637376a66672616d6573d927202046696c6520223c737472696e673e222c206c696e6520312c20696e203c"
    "6d6f64756c653e0aa56e6f74657391a5726f772033a5636175736584a7636c61737365739293b76275696c74696e"
    "732e457863657074696f6e47726f7570ae457863657074696f6e47726f7570c293bb6275696c74696e732e426173"
    "65457863657074696f6e47726f7570b242617365457863657074696f6e47726f7570c2a474657874b36720283120"
    "7375622d657863657074696f6e29a57469746c65a167a76d656d626572739183a7636c61737365739293b1627569"
    "6c74696e732e4b65794572726f72a84b65794572726f72c293b46275696c74696e732e4c6f6f6b75704572726f72"
    "ab4c6f6f6b75704572726f72c2a474657874a3276b27a46172677391c4049200a16b"
)


def test_bytes_of_format_1_stay_readable():
    error = load_error(FORMAT_1)
    assert (type(error), error.errno, error.filename) == (FileNotFoundError, 2, "a.csv")
    assert error.__cause__.exceptions[0].args == ("k",)
    assert error.__notes__[0] == "row 3"
    assert "line 1, in <module>" in error_traceback(FORMAT_1)


def test_an_attribute_may_contain_its_own_exception():
    inner = ValueError("too long")
    inner.problems = [inner]
    outer = ValueError("invalid")
    outer.by_field = {"name": [inner]}
    (restored,) = load_error(dump_error(load_error(dump_error(outer)))).by_field["name"]
    assert restored.args == ("too long",)
    assert restored.problems[0] is restored


class Throttled(Exception):
    pass


class _ThrottledOverHttp(Throttled, ConnectionError):
    """It has the name of its public base, as the errors of pydantic-ai do."""

    __qualname__ = "Throttled"


@pytest.mark.parametrize("cls", [Throttled, _ThrottledOverHttp])
def test_an_error_keeps_its_class_although_another_one_has_the_same_name(cls):
    assert type(copied(cls("slow down"))) is cls
    assert type(copied(copied(cls("slow down")))) is cls


def test_classes_that_one_function_makes_are_told_apart_by_their_bases():
    classes = [type("Made", (base,), {}) for base in (KeyError, ValueError, OSError)]
    stored = [dump_error(cls()) for cls in classes]
    assert [type(load_error(data)) for data in stored] == classes


def test_an_error_of_holon_is_loaded_without_a_search_of_all_classes(monkeypatch):
    stored = dump_error(Rejected("overdrawn"))
    monkeypatch.delattr("holon_actors.actors.remote.error_classes.subclasses")
    error = load_error(stored)
    assert (type(error), str(error)) == (Rejected, "overdrawn")
