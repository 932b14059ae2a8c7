"""Integrations with other systems: HTTP, gRPC, Kafka, Redis, Django and libraries for agents."""
