"""`plimsoll mirror`, with Apache Kafka or another Plimsoll as its source."""
