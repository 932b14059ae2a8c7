"""Pausing an actor of a running system, reading its mailbox, and stepping through its messages."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

import pytest

from holon_actors import ActorRef, ActorSystem, Bounded, Priority, Terminated
from holon_actors.actors.admin import (
    Done,
    MailboxPage,
    PauseActor,
    ReadMailbox,
    Refused,
    ResumeActor,
    StepActor,
    Stepped,
    StopActor,
)
from tests.actors.kit import Collector, Echo, Scripted, iterations
from tests.support.account import Account, Balance, Deposit

EACH_DISPATCHER = pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])


async def asked(admin: ActorRef[Any], request: Any) -> Any:
    if isinstance(request, StepActor | StopActor) and request.timeout_s == 5.0:
        request = replace(request, timeout_s=30.0)  # a step may have to start a process
    return await admin.ask(request, timeout=50)


@pytest.mark.system
@EACH_DISPATCHER
async def test_a_paused_actor_handles_one_message_for_each_step(
    bank: ActorSystem, admin: ActorRef[Any], dispatcher: str
) -> None:
    ada = bank.spawn(Account, name="ada", dispatcher=dispatcher)
    assert await ada.ask(Balance()) == 0
    page = await asked(admin, PauseActor("/user/ada"))
    assert page.paused
    while page.current is not None:  # a thread answers a moment before it ends the message
        page = await asked(admin, ReadMailbox("/user/ada"))
    assert page == MailboxPage("/user/ada", paused=True, total=0)

    ada.tell(Deposit(5))
    balance = asyncio.create_task(ada.ask(Balance()))
    await iterations()
    ada.tell(Deposit(7))
    await iterations()
    page = await asked(admin, ReadMailbox("/user/ada", with_content=True))
    assert [(each.verb, each.text) for each in page.messages] == [
        ("tell", "Deposit(amount=5)"),
        ("ask", "Balance()"),
        ("tell", "Deposit(amount=7)"),
    ]
    assert page.messages[0].content["amount"] == 5

    assert await asked(admin, StepActor("/user/ada")) == Stepped("Deposit(amount=5)", "handled", 2)
    assert not balance.done()
    assert await asked(admin, StepActor("/user/ada")) == Stepped("Balance()", "handled", 1)
    assert await balance == 5
    assert await asked(admin, ResumeActor("/user/ada")) == Done()
    assert await ada.ask(Balance()) == 12
    assert bank.snapshot()[0].processed == 5


@pytest.mark.system
@EACH_DISPATCHER
async def test_a_step_tells_of_a_failure_and_a_restarted_actor_stays_paused(
    bank: ActorSystem, admin: ActorRef[Any], dispatcher: str
) -> None:
    ada = bank.spawn(Account, name="ada", dispatcher=dispatcher)
    await ada.ask(Balance())
    await asked(admin, PauseActor("/user/ada"))
    ada.tell("fail")
    ada.tell(Deposit(1))
    step = await asked(admin, StepActor("/user/ada"))
    assert step == Stepped("'fail'", "failed ValueError: no money", 1)
    page = await asked(admin, ReadMailbox("/user/ada"))
    assert (page.paused, page.total) == (True, 1)
    await asked(admin, ResumeActor("/user/ada"))
    assert await ada.ask(Balance()) == 1


async def test_a_handler_that_waits_goes_on_while_its_actor_is_paused(
    bank: ActorSystem, admin: ActorRef[Any]
) -> None:
    latch = asyncio.Event()

    async def wait(me: Any, message: Any, sender: Any) -> Any:
        await latch.wait()
        return message

    slow = bank.spawn(Scripted, wait, name="slow")
    first = asyncio.create_task(slow.ask(1))
    second = asyncio.create_task(slow.ask(2))
    await iterations()
    page = await asked(admin, PauseActor("/user/slow"))
    assert (page.current, page.total) == ("int", 1)
    refused = await asked(admin, StepActor("/user/slow", timeout_s=0.01))
    assert (refused.kind, "handling int" in refused.text) == ("timeout", True)
    latch.set()
    assert await first == 1
    latch.clear()
    assert (await asked(admin, StepActor("/user/slow", timeout_s=0.01))).outcome == "running"
    latch.set()
    assert await second == 2


@pytest.mark.parametrize("mailbox", [Bounded(5), Priority(lambda message: message)])
async def test_any_mailbox_is_read_in_the_order_of_handling(
    bank: ActorSystem, admin: ActorRef[Any], mailbox: Any
) -> None:
    got: list[Any] = []
    ref = bank.spawn(Collector, got, name="c", mailbox=mailbox)
    await asked(admin, PauseActor("/user/c"))
    for number in (3, 1, 2):
        ref.tell(number)
    expected = [unread.text for unread in (await asked(admin, ReadMailbox("/user/c"))).messages]
    await asked(admin, StepActor("/user/c"))
    assert [str(each) for each in got] == expected[:1]
    await asked(admin, ResumeActor("/user/c"))
    await iterations()
    assert [str(each) for each in got] == expected


async def test_the_end_of_a_watched_actor_is_a_step_too(
    bank: ActorSystem, admin: ActorRef[Any]
) -> None:
    got: list[Any] = []
    ref = bank.spawn(Collector, got, name="c")
    echo = bank.spawn(Echo)
    ref._actor.watch(echo)  # type: ignore[attr-defined]
    await asked(admin, PauseActor("/user/c"))
    ref.tell("before")
    echo.stop()
    await iterations()
    page = await asked(admin, ReadMailbox("/user/c"))
    assert [unread.verb for unread in page.messages] == ["tell", "signal"]
    await asked(admin, StepActor("/user/c"))
    assert got == ["before"]
    await asked(admin, StepActor("/user/c"))
    assert isinstance(got[1], Terminated)
    assert await asked(admin, StepActor("/user/c")) == Stepped(None, "handled", 0)


async def test_a_pause_ends_by_itself(bank: ActorSystem, admin: ActorRef[Any]) -> None:
    echo = bank.spawn(Echo, name="echo")
    await asked(admin, PauseActor("/user/echo", for_s=0.01))
    assert await echo.ask("x") == "x"
    assert not (await asked(admin, ReadMailbox("/user/echo"))).paused


async def test_a_paused_actor_can_be_stopped(bank: ActorSystem, admin: ActorRef[Any]) -> None:
    echo = bank.spawn(Echo, name="echo")
    await asked(admin, PauseActor("/user/echo"))
    assert await asked(admin, StopActor("/user/echo")) == Done()
    assert not echo.is_alive


@pytest.mark.parametrize(
    ("request_", "kind"),
    [
        (PauseActor("/user/nobody"), "not-found"),
        (PauseActor("/user"), "not-found"),
        (PauseActor("/system/admin"), "rejected"),
        (PauseActor("/user/echo", for_s=0), "rejected"),
        (PauseActor("/user/echo", for_s=float("inf")), "rejected"),
        (StepActor("/user/echo"), "rejected"),
    ],
)
async def test_what_cannot_be_done_is_refused(
    bank: ActorSystem, admin: ActorRef[Any], request_: Any, kind: str
) -> None:
    bank.spawn(Echo, name="echo")
    answer = await asked(admin, request_)
    assert isinstance(answer, Refused)
    assert answer.kind == kind


@pytest.mark.parametrize("routing", ["round-robin", "first-free"])
async def test_a_paused_pool_handles_nothing_even_in_new_workers(bank, admin, routing) -> None:
    pool = bank.spawn_pool(Echo, size=2, name="pool", routing=routing)
    await asked(admin, PauseActor("/user/pool"))
    pool.resize(3)
    asks = [asyncio.create_task(pool.ask(number, 50)) for number in range(6)]
    await iterations()

    assert (await asked(admin, ReadMailbox("/user/pool"))).total == 6
    assert (await asked(admin, StepActor("/user/pool"))).left == 5
    await asked(admin, ResumeActor("/user/pool"))
    assert await asyncio.gather(*asks) == [*range(6)]
