"""A run, shown while it goes on: always by another process than the one that decides."""
