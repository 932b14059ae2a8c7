"""aiocache makes its keys from the text of the arguments, which for credentials hides the token."""

import pytest
from aiocache import cached

from holon_actors import Unauthenticated, current_call, flow
from tests.integrations.http.kit import serving


@pytest.mark.parametrize("header", ["Authorization", "X-Api-Key"])
async def test_a_cached_authenticator_tells_its_callers_apart(header):
    @cached()
    async def authenticate(credentials):
        name = {"Bearer one": "ada", "Bearer two": "bob"}.get(credentials.headers.get(header))
        if name is None:
            raise Unauthenticated("unknown token")
        return name

    @flow
    def whoami() -> str:
        return current_call().caller

    async with serving([whoami], authenticate=authenticate) as send:
        *admitted, refused = [
            await send("POST /whoami", headers={header: f"Bearer {token}"})
            for token in ("one", "two", "one", "six")
        ]
    assert [reply.body for reply in admitted] == ["ada", "bob", "ada"]
    assert refused.status == 401
