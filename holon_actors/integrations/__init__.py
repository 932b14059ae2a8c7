"""Integrations with other systems: HTTP, gRPC, Kafka, Redis and Django."""
