"""Reads the distribution and etcd's settings from the hosts, so that the inventory need not list them."""
