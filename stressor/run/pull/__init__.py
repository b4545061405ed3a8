"""`stressor pull`: pulls the load image onto nodes before a run, and times each pull."""
