"""Procedures for a lost majority (R6). `stressor recover` prints them and never runs them."""
