"""How an entity's state is stored, loaded and upgraded. `codec.py` is the way in."""
