"""The `soak_disk` workload: a soak that also writes to disk."""
