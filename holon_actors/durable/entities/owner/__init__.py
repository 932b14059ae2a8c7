"""The engine that owns an entity: it activates it, runs its turns and commits their effects."""
