"""The soak: several loads held together for minutes to hours, and checked for drift and leaks.

Its own pod holds CPU and memory on each node. Every other load is a part, which `workloads.base.soak_part` defines.
"""
