"""The market's SQL, on the tables that Holon keeps for its actors."""

import os

from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

STORE = os.environ.get("STORE", "market.db")  # or "postgresql://..."
URL = STORE.replace(":", "+asyncpg:", 1) if "://" in STORE else f"sqlite+aiosqlite:///{STORE}"
database = create_async_engine(URL, isolation_level="AUTOCOMMIT", max_overflow=0)

OPEN_AUCTIONS = text("""
    SELECT key, cents FROM holon_state_auction
    WHERE status = 'open' AND category = :category AND key > :after ORDER BY key LIMIT 20
""")

# One statement sees one moment, at which the deposits equal the sum of the other four.
BOOKS = text("""
    SELECT deposited, in_wallets, in_auctions, sent - refunded AS in_messages, paid_out
    FROM (SELECT coalesce(sum(deposited), 0) AS deposited, coalesce(sum(cents), 0) AS in_wallets,
                 coalesce(sum(refunded), 0) AS refunded FROM holon_state_wallet) AS wallets,
         (SELECT coalesce(sum(cents) FILTER (WHERE status <> 'paid'), 0) AS in_auctions,
                 coalesce(sum(cents) FILTER (WHERE status = 'paid'), 0) AS paid_out,
                 coalesce(sum(sent_back), 0) AS sent FROM holon_state_auction) AS auctions
""")
