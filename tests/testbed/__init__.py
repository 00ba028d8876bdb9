"""Clusters and disks for all tests in Python. A folder that imports this package has a link to it."""
