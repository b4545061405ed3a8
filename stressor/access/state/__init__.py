"""Local state that survives a run: the lifeline file, known clusters and the lookup of runs."""
