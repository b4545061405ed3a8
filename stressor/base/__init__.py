"""What every other area shares: records, errors, stored names, statistics and small tools.

Nothing here contacts a host or a cluster.
"""
