"""Helpers that every package may use: units, text, clocks, files, logging and shared options."""
