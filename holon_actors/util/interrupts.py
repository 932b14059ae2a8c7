"""Distinguishes a user's Ctrl-C from a KeyboardInterrupt that code has raised.

asyncio ends the whole program when a task raises SystemExit or KeyboardInterrupt. That is right for
a Ctrl-C. An exit that a flow raises is only the end of that flow. Import only light modules here,
as worker processes import flows.
"""

# The exceptions with which asyncio ends the program.
EXITS = (SystemExit, KeyboardInterrupt)


def is_from_user(error: BaseException) -> bool:
    """Return True if `error` is a KeyboardInterrupt that a signal has caused.

    Python raises it between two instructions of the code that is running, or the signal's handler
    raises it. Otherwise a `raise` statement of the code did.
    """
    if not isinstance(error, KeyboardInterrupt) or error.__traceback__ is None:
        return False
    import threading  # noqa: PLC0415

    if threading.current_thread() is not threading.main_thread():  # no handler ever runs there
        return False
    from opcode import opmap  # noqa: PLC0415

    handler = _handler_code()
    step = error.__traceback__
    while step.tb_next is not None:
        step = step.tb_next
        if step.tb_frame.f_code is handler:
            return True
    return step.tb_frame.f_code.co_code[step.tb_lasti] != opmap["RAISE_VARARGS"]


def _handler_code() -> object:
    """Return the code of the function that handles SIGINT, or None if it is not Python code."""
    import signal  # noqa: PLC0415

    handler: object = signal.getsignal(signal.SIGINT)
    while hasattr(handler, "func"):  # asyncio installs a `functools.partial`
        handler = handler.func
    return getattr(handler, "__code__", None)
