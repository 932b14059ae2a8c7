"""Whatever a client makes of the OpenAPI document, no answer is an error of the server, and none is
other than the document says.
"""

from __future__ import annotations

from typing import Any

import pytest
import schemathesis
from hypothesis import HealthCheck, settings
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi import checks

from holon_actors.cli.servers.served_flows import flows_to_serve
from holon_actors.integrations.http import HttpServer
from tests.examples.pages import REPOSITORY
from tests.support.soak import runs

FLOWS = flows_to_serve(str(REPOSITORY / "examples" / "serving" / "prices.py"))
server = HttpServer(flows=FLOWS)
schema = schemathesis.openapi.from_asgi("/openapi.json", server.asgi)
# Flows take "3" for 3, and a key may have been used before.
LAX = [checks.negative_data_rejection, checks.positive_data_acceptance]


@pytest.mark.slow
@pytest.mark.matrix
@schema.parametrize()
@settings(max_examples=runs(200, quick=4), suppress_health_check=list(HealthCheck))
def test_answers_are_those_of_the_schema(case: Any) -> None:
    response = case.call()
    # A caller may ask for less time than any flow needs.
    is_late = response.status_code == 504 and "Request-Timeout" in (case.headers or {})
    allowed = [not_a_server_error] if is_late else []
    case.validate_response(response, excluded_checks=[*LAX, *allowed])
