"""The `memory` workload: stress-ng memory pressure."""
