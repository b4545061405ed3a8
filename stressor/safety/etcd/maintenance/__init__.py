"""Snapshots, compaction and defragmentation of etcd's database."""
