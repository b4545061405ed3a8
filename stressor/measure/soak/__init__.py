"""The `soak` workload: sustained load, checked for drift and leaks."""
