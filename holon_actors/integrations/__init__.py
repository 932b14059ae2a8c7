"""Integrations with other systems: HTTP, gRPC, Kafka and Redis."""
