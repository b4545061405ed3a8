"""The preflight checks: pure functions from collected facts to findings."""
