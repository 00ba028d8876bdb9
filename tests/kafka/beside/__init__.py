"""Benchmarks of Plimsoll beside Apache Kafka, with the same Kafka clients."""
