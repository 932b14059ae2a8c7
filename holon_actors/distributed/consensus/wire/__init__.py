"""The messages between members, and the requests of clients, as serializable values."""
