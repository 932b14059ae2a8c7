"""Translates the commands of a page, such as "stop this actor", to the admin protocol.

A *page* is a browser tab that shows the dashboard. The *admin protocol* is the set of requests that
the actor `/system/admin` of every actor system serves.
"""

from typing import Any

from holon_actors.actors import admin

_TIMEOUT_S = 5.0
# A pause ends by itself after this time. Each request of the page about that actor renews it.
_PAUSE_S = 60.0


def request_of(command: Any) -> Any:
    """Return the request for a command. Raises `ValueError` if the command is invalid.

    A command is {"do": "stop", "path": "/user/ada"}, the same with "kill", "pause", "resume",
    "step" or "trace", or "tell" with the "message" as JSON text. "read" and "end" have the number
    of a "trace" instead of a path.
    """
    match command:
        case {"do": "stop" | "kill" as verb, "path": str(path)}:
            return admin.StopActor(path, verb == "kill", _TIMEOUT_S)
        case {"do": "pause", "path": str(path)}:
            return admin.PauseActor(path, _PAUSE_S)
        case {"do": "resume", "path": str(path)}:
            return admin.ResumeActor(path)
        case {"do": "step", "path": str(path)}:
            return admin.StepActor(path, _TIMEOUT_S)
        case {"do": "trace", "path": str(path)}:
            return admin.StartTrace(path)
        case {"do": "read", "trace": int(number)}:
            return admin.ReadTrace(number)
        case {"do": "end", "trace": int(number)}:
            return admin.StopTrace(number)
        case {"do": "tell", "path": str(path), "message": str(text)}:
            return admin.Deliver(path, text, False, _TIMEOUT_S)
    raise ValueError("not a valid command")
