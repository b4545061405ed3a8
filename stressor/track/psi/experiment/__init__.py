"""Before-and-after experiment for PSI."""
