"""The `cpu` workload: stress-ng CPU load."""
