"""Replay a journal's records into facts: what ran, what stopped it, and what is proven."""
