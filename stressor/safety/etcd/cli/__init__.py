"""The `diagnose`, `recover` and `etcd` commands."""
