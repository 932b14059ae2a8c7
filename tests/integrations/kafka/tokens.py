"""Unsigned tokens for OAUTHBEARER, which the broker of the tests accepts."""

import json
import time
from base64 import urlsafe_b64encode

from aiokafka.abc import AbstractTokenProvider


class Tokens(AbstractTokenProvider):
    def __init__(self, valid_s=3600):
        self._valid_s = valid_s

    async def token(self):
        parts = {"alg": "none"}, {"sub": "shop", "exp": int(time.time()) + self._valid_s}
        encoded = [urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=") for part in parts]
        return b".".join([*encoded, b""]).decode()


valid = Tokens()
