"""The message classes of features that the layer does not have."""

from __future__ import annotations

from holon_actors.compat import thespian
from holon_actors.compat.thespian import ValidatedSource, ValidateSource


def test_source_messages_have_the_attributes_of_thespian_and_compare_by_hash() -> None:
    request = ValidateSource(sourceHash="ab12", sourceData=b"data", sourceInfo="app.zip")
    reply = ValidatedSource(request.sourceHash, sourceZip=request.sourceData)
    assert (reply.sourceHash, reply.sourceZip, reply.sourceInfo) == ("ab12", b"data", None)
    assert request.sourceInfo == "app.zip"
    assert request == ValidateSource("ab12", b"other")
    assert request != reply


def test_a_star_import_has_the_classes_of_unsupported_features() -> None:
    assert {
        "ExternalContext",
        "LoadedSource",
        "Thespian_ActorStatus",
        "Thespian_StatusReq",
        "Thespian_SystemStatus",
        "UnloadedSource",
        "ValidateSource",
        "ValidatedSource",
    } <= set(thespian.__all__)
