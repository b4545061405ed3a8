"""Pressure stall information (PSI): status, cost, and experiments that measure its overhead."""
