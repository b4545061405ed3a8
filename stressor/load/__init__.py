"""Apply load: describe the cluster, plan a suite, check that it is safe, and run it.

This area does the I/O for the decisions of `engine` and the workloads of `measure`.
"""
