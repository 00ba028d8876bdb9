"""Share groups under faults, and with real clients. The oracle compares their requests with Apache Kafka."""
