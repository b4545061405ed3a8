"""Maintenance that reboots hosts. It cannot be a run, because guards would treat a reboot as a breach.

docs/decisions/0009 compares it with a run.
"""
