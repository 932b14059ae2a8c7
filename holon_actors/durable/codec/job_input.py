"""Converts the input of a job to its stored bytes and digests. Every new job passes through here.

Two submits are the same if they share a digest. A flow's job has that of its validated input, and
that of the input as it was given: validation may add what differs each time, and a job that is
submitted by name is not validated yet.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, NamedTuple

from holon_transports import CodecError
from holon_transports.codec.django_values import without_django_values

from holon_actors.durable.codec import values
from holon_actors.durable.codec.digests import input_digest, value_digest
from holon_actors.flows import Flow, coerce_input
from holon_actors.flows.inputs import Args, NoInput, without_flow
from holon_actors.flows.plain_input import plain_input
from holon_actors.flows.schema import ExternalInput


class EncodedInput(NamedTuple):
    """The input of a job, as it is stored."""

    data: bytes
    digests: list[bytes]


def encode_input(
    flow: Flow[Any, Any] | None, given: Any, *, is_valid: bool = False
) -> EncodedInput:
    """Validate an input unless it `is_valid`, and encode it. Without a flow, the engine that claims
    the job validates it.

    Raises `FlowInputError` and `CodecError`.
    """
    given = given if is_valid else without_django_values(given)
    if flow is None:
        data = values.dump_input(given, validated=False)
        plain = without_flow(given)
        return EncodedInput(
            data, [value_digest(plain if plain is None else values.plain_of_dumped(plain, data))]
        )
    values.allow_flow(flow)
    valid = given if is_valid else coerce_input(flow, given)
    data = values.dump_input(valid, validated=True)
    digests = [input_digest(flow, valid)]
    if isinstance(given, ExternalInput):
        given = given.value
    forms = (
        [given]
        if type(given) not in (Args, NoInput)
        else [without_flow(given), plain_form(flow, given)]
    )
    for form in forms:
        with suppress(CodecError):  # such as an iterator that validation has turned into a list
            as_given = value_digest(form)
            if as_given not in digests:
                digests.append(as_given)
    return EncodedInput(data, digests)


def plain_form(flow: Flow[Any, Any] | None, given: Any) -> Any:
    """Return what stands for an input in the digest of a submit. No input counts as None, which
    earlier releases have made of it. Raises `FlowInputError`.
    """
    if type(given) is Args and flow is not None:
        given = plain_input(flow, given)
    return without_flow(given)
