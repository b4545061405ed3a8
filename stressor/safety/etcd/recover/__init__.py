"""Plans and runs the recovery of etcd's quorum."""
