"""Connecting to a cluster, verifying its identity, locking it and storing its routes."""
