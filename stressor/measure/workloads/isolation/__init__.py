"""The `isolation` workload: does disk load elsewhere slow etcd's fsync?"""
