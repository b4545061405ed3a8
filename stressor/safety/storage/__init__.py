"""Finds out whether volumes and etcd share disks, Ceph OSDs or hypervisors."""
