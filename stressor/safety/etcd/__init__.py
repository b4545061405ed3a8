"""etcd diagnosis, quorum recovery and maintenance, over SSH and without Kubernetes."""
