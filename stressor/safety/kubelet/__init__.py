"""Audit of kubelet and kernel settings on a node."""
