"""Decide and record: the controller's pure state machine, the signals that it watches, and the journal.

Nothing here knows a kind of load.
"""
