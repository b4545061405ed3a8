"""The `pod_rate` workload: how many pods start each second."""
