"""Detects regressions in the history of runs."""
