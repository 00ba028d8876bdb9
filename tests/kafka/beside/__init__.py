"""Plimsoll beside Apache Kafka: the table of `scripts/bench`, and the counts of what a record costs.

`rows` says what is measured, `table` runs and prints it, and `sites` starts the clusters. The measurements
are in `streams`, `features`, `operators` and `drill`.
"""
