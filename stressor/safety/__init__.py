"""Stop load and repair etcd: the guards, the abort, its drill, and diagnosis and recovery.

The facts that make load safe are here too: the cluster's identity and lock, its storage and its kubelets.
"""
