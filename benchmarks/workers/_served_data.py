"""What the HTTP servers receive and return, as plain values, so the client needs no pydantic."""

PAIR = {"x": 5, "y": 3}
SUM = 8
ORDER = {
    "id": "0b0f6c1e-5d0a-4c55-9a57-3f1d2e8c7b64",
    "placed": "2025-03-14T09:26:53Z",
    "state": "paid",
    "customer": "Ada Lovelace",
    "email": "ada@example.org",
    "phone": None,
    "item": "green tea",
    "currency": "GBP",
    "shop": "online",
    "note": "ring twice",
    "quantity": 2,
    "parcels": 1,
    "points": 35,
    "price": 3.5,
    "tax": 0.7,
    "weight": 0.25,
    "gift": True,
    "insured": False,
    "tags": ["new", "food", "small"],
    "address": {"street": "12 High Street", "city": "London", "postcode": "N1 9GU"},
}
PAGE = [{**ORDER, "points": points} for points in range(100)]
