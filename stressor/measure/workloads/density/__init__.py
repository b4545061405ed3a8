"""The `density` workload: pod startup latency as nodes fill up."""
