"""Collects the state of each etcd member and classifies it."""
