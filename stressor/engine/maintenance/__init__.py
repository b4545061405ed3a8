"""Work that reboots hosts, and so can be no run: its guards would take that for a breach.

docs/decisions/0009 says what it has in common with a run, and what not.
"""
