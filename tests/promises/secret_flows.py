"""Flows that take a secret in many shapes, and inputs with which each of them fails."""

from dataclasses import dataclass
from typing import Annotated, Any, Literal

from pydantic import (
    AliasPath,
    BaseModel,
    Field,
    Secret,
    SecretBytes,
    SecretStr,
    field_validator,
    model_validator,
    validate_call,
)
from pydantic_core import PydanticCustomError
from typing_extensions import TypedDict

from holon_actors import Engine, flow

SECRET = "hunter" + "2x"  # in two parts, as tracebacks quote source lines
Long = Annotated[SecretStr, Field(min_length=30)]


class Login(BaseModel):
    user: str
    password: SecretStr


@dataclass
class Key:
    name: str
    data: SecretBytes


class Entry(TypedDict):
    name: str
    token: SecretStr | None


class Aliased(BaseModel):
    user: str
    password: SecretStr = Field(alias="pw")
    pin: Secret[int] | None = Field(None, validation_alias=AliasPath("card", "pin"))


class Tree(BaseModel):
    size: int
    children: list["Tree"] = []
    login: Login | None = None


class Before(Login):
    @model_validator(mode="before")
    @classmethod
    def check(cls, data: Any) -> Any:
        raise ValueError(f"cannot use {data}")


class After(Login):
    @field_validator("password")
    @classmethod
    def check(cls, password: SecretStr) -> SecretStr:
        raise PydanticCustomError("weak", "{it} is weak", {"it": password.get_secret_value()})


class Broken(Login):
    @model_validator(mode="before")
    @classmethod
    def check(cls, data: Any) -> Any:
        raise TypeError(f"cannot use {data}")


class Strict(Login, strict=True, extra="forbid"):
    pass


class Basic(Login):
    kind: Literal["basic"]


class Anonymous(BaseModel):
    kind: Literal["anonymous"]


NO_USER = {"password": SECRET}
WHOLE = {"user": "ada", "password": SECRET}
INVALID: dict[str, tuple[Any, Any]] = {  # the type of the parameter, and an input
    "alone": (Long, SECRET),
    "model": (Login, NO_USER),
    "misspelled": (Login, {"user": "ada", "pasword": SECRET}),
    "no_object": (Login, [SECRET]),
    "dataclass": (Key, {"data": SECRET}),
    "typed_dict": (Entry, {"token": SECRET}),
    "listed": (list[Login], [WHOLE, NO_USER]),
    "paired": (tuple[str, Long], ["ada", SECRET]),
    "by_key": (dict[str, Long], {"ada": SECRET}),
    "as_key": (dict[Long, int], {SECRET: 1}),
    "optional": (Login | None, NO_USER),
    "union": (int | Login | Key, NO_USER),
    "tagged": (Annotated[Basic | Anonymous, Field(discriminator="kind")], WHOLE),
    "alias": (Aliased, {"pw": SECRET}),
    "alias_path": (Aliased, {"user": "ada", "pw": "", "card": {"pin": SECRET}}),
    "generic": (Secret[dict[str, int]], {SECRET: SECRET}),
    "recursive": (Tree, {"children": [{"size": 1, "login": NO_USER}]}),
    "before": (Before, WHOLE),
    "after": (After, WHOLE),
    "broken": (Broken, WHOLE),
    "strict": (Strict, {**WHOLE, "again": SECRET}),
}


def _taking(name: str, hint: Any) -> Any:
    def take(value: Any) -> None:
        """Do nothing."""

    take.__annotations__["value"] = hint
    return flow(take, name=name)


@flow
def several(user: int, password: SecretStr) -> None:
    """Do nothing."""


@flow
def fails(form: Login) -> None:
    raise RuntimeError(f"no account for {form}")


def _validate(fields: dict[str, str]) -> None:
    Login.model_validate({"password": fields["first"] + fields["second"]})


@flow
def validates(fields: dict[str, str]) -> None:
    _validate(fields)


@flow(isolation="process")
def validates_in_a_process(fields: dict[str, str]) -> None:
    try:
        _validate(fields)
    except ValueError as error:
        raise RuntimeError("no login") from error


@flow
async def submits(fields: dict[str, str]) -> None:
    async with Engine() as engine:
        await engine.submit(fails, {"password": fields["first"] + fields["second"]})


@validate_call
def _log_in(user: str, password: SecretStr) -> None:
    """Do nothing."""


@flow
def calls(fields: dict[str, str]) -> None:
    _log_in(password=fields["first"] + fields["second"])


PARTS = {"first": SECRET[:3], "second": SECRET[3:]}
CALLS = [(_taking(name, hint), value) for name, (hint, value) in INVALID.items()] + [
    (several, {"user": "ada", "password": SECRET}),
    (fails, WHOLE),
    (validates, PARTS),
    (validates_in_a_process, PARTS),
    (calls, PARTS),
    (submits, PARTS),
]
globals().update({each.meta.name: each for each, _ in CALLS})
