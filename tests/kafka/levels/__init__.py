"""Clients with default settings, while disks of 1 TB go down through every level and up again.

`clients.py` lists the clients, and `traffic.py` feeds one and notes what it gets. `tour.py` takes the disks
through the levels. `verdict.py` judges the notes, and `runner.py` has the cases.
"""
