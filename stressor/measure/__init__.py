"""What is measured and what it means: the kinds of load, the latency probe, profiles, reports and messages.

A report is computed from a run's journal alone.
"""
