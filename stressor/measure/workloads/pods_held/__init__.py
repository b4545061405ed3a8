"""The `pods_held` workload: how many pods a worker keeps running."""
