"""Interfaces and analysis that the workload kinds share."""
