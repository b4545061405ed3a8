"""The `control_plane` workload: write load on etcd."""
