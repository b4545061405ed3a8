"""Exposes run results as Prometheus metrics."""
