"""Collects and compares Go CPU profiles (pprof)."""
