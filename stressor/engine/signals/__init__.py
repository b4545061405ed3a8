"""The health signals that gates watch: etcd, the API servers and PSI."""
