"""Sends the same requests to Apache Kafka and to Plimsoll, and compares the answers.

answers.txt has Apache Kafka's answers as they were recorded, so that a comparison needs no Java.
differences.toml has every difference with its reason.
"""
