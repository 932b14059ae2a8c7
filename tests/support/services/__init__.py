"""Real servers for tests: Kafka and Redis, on free ports of loopback."""
