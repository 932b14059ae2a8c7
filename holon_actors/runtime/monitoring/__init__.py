"""What an engine records of its calls: logs, metrics, spans and timings."""
