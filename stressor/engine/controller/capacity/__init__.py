"""The capacity search: which level to try next, and whether a trial met the objective."""
