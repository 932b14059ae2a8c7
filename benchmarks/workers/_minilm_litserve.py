"""MiniLM on LitServe. The arguments are a port, and optionally `fast_queue`."""

import sys
from typing import Any

import litserve
from fastapi.responses import JSONResponse

from benchmarks.workers._minilm import BATCH, MiniLM


class Embed(litserve.LitAPI):  # type: ignore[misc]
    """Takes a text, and returns its vector."""

    def setup(self, device: str) -> None:
        """Load the model."""
        self.model = MiniLM()

    def decode_request(self, request: dict[str, str]) -> str:
        """Return the text of a request."""
        return request["input"]

    def predict(self, texts: list[str]) -> Any:
        """Return a vector for each text."""
        return self.model(texts)

    def encode_response(self, vector: Any) -> Any:
        """Return the JSON of a vector. FastAPI would otherwise inspect each of its numbers."""
        return JSONResponse(vector.tolist())


if __name__ == "__main__":
    api = Embed(max_batch_size=BATCH, batch_timeout=0.05)
    server = litserve.LitServer(api, accelerator="cpu", fast_queue="fast_queue" in sys.argv)
    server.run("127.0.0.1", int(sys.argv[1]), log_level="warning", generate_client_file=False)
