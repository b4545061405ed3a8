"""`stressor etcd restore`: find the sources, check them and the hosts, and perform the steps (I6)."""
