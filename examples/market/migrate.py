"""Creates the market's tables, by hosting its actors for a moment, and adds their indexes."""

import asyncio

from app import app, lifespan
from queries import database


async def migrate() -> None:
    async with lifespan(app), database.connect() as connection:
        run = connection.exec_driver_sql
        await run("CREATE UNIQUE INDEX IF NOT EXISTS one_mail ON holon_state_user (mail)")
        await run("CREATE INDEX IF NOT EXISTS lots ON holon_state_auction (status, category, key)")


asyncio.run(migrate())
