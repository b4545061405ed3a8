"""The CPU time and memory of the commands that need no cluster, at a usual size and at ten times that."""
