"""Every client reads cleaned, transactional and evicted logs, also with one batch for each fetch.

Each reader takes CLIENT SERVERS BYTES TOPIC..., and prints the values of partition 0 until it is killed.
BYTES is its limit for a partition in a fetch.
"""
