"""The settings of the application, from environment variables."""

import os
from dataclasses import dataclass

from holon_actors import resource


@dataclass(frozen=True)
class Settings:
    database: str = "search.db"
    model: str = "Xenova/all-MiniLM-L6-v2"  # a name on Hugging Face, a directory, or "lexical"


@resource
def settings() -> Settings:
    return Settings(
        os.environ.get("SEARCH_DATABASE", Settings.database),
        os.environ.get("SEARCH_MODEL", Settings.model),
    )
