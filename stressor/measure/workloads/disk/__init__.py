"""The `disk` workload: fio load on a volume."""
