"""Benchmarks against other tools, measured in the same run. Not part of the product."""
