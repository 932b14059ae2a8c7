"""What the commands that run a server share: start-up, shutdown and reloading."""
