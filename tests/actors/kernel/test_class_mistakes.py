"""Decorators and mocks that break an actor's class get an error with the cause and the remedy."""

from dataclasses import dataclass
from functools import wraps
from unittest import mock

import pytest

from holon_actors import Actor, ConfigError, MessageUnhandled, handler


def bare(method):
    return lambda self, *args: method(self, *args)


def wrapped(method):
    return wraps(method)(bare(method))


def awaited(method):
    @wraps(method)
    async def wrapper(*args):
        return method(*args)

    return wrapper


class Meter(Actor):
    @handler
    def read(self) -> int:
        return 7


@pytest.mark.parametrize(
    "decorator", [bare, wrapped, awaited, lambda method: bare(awaited(method))]
)
async def test_a_decorator_above_a_handler_fails_only_that_message(scene, decorator):
    class Gauge(Meter):
        @decorator
        @handler
        def reset(self) -> None: ...

    with pytest.raises(ConfigError, match=r"Gauge\.reset has a decorator above @handler.*order"):
        Gauge.reset()
    assert await scene.system.spawn(Gauge).ask(Gauge.read()) == 7


def test_a_decorator_above_an_overriding_handler_fails_its_class():
    with pytest.raises(ConfigError, match="decorator above @handler"):

        class Gauge(Meter):
            @wrapped
            @handler
            def read(self) -> int: ...


async def test_a_decorator_that_only_marks_a_handler_may_stand_above_it(scene):
    def mark(method):
        method.is_public = True
        return method

    class Gauge(Actor):
        @mark
        @handler
        @wrapped
        def read(self) -> int:
            return 8

    assert await scene.system.spawn(Gauge).ask(Gauge.read()) == 8


@pytest.mark.parametrize("options", [{}, {"return_value": 3}, {"new": lambda: 3}])
async def test_the_ask_of_a_mocked_handler_advises_a_subclass(scene, options):
    meter = scene.system.spawn(Meter)
    advice = r"Meter\.read has been replaced, as by a mock.*subclass"
    with mock.patch.object(Meter, "read", **options), pytest.raises(MessageUnhandled, match=advice):
        await meter.ask(Meter.read())
    with pytest.raises(MessageUnhandled) as unhandled:
        await meter.ask(3)
    assert "mock" not in str(unhandled.value)


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
@pytest.mark.parametrize("slots", [False, True])
async def test_a_frozen_dataclass_is_no_actor(scene, dispatcher, slots):
    @dataclass(frozen=True, slots=slots)
    class Tariff(Actor):
        cents: int

    with pytest.raises(TypeError, match=r"spawn\(Tariff\).*remove frozen=True"):
        scene.system.spawn(Tariff, 5, dispatcher=dispatcher)
