"""Whole applications that run while their cluster has faults.

Each application gets the numbers 0, 1, 2 and so on, writes them to a topic, and reads them in a group.
`trial.py` feeds it and judges the result, and `faults.py` disturbs it. `names.py` lists what can be run.
"""
