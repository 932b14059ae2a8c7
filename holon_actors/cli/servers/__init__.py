"""What the commands that run a server share: startup, graceful shutdown and reloading."""
