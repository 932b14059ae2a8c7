"""How an entity's state is stored, loaded and upgraded."""
