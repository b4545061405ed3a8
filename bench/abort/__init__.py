"""Benchmark of how fast load on many hosts is killed over SSH, by stressor and by other tools.

`make bench-abort` starts real sshd processes on loopback addresses, each with a process tree in a separate cgroup, and
kills the trees with each client in turn. See bench/README.md.
"""
