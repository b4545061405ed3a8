"""Follow a cluster over time: the history of runs, regressions, nightly checks and the cost of PSI.

What exports a run's results to other systems, or schedules it, is here too.
"""
