"""API load from generator pods on the workers."""
