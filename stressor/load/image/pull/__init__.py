"""Pull the load image onto nodes before a run, and time each pull."""
