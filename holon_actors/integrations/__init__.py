"""Ways in and out that other systems speak: HTTP, gRPC, Kafka and Redis."""
