"""Queries a Prometheus server for the metrics of a run."""
