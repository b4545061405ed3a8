"""Whether a cluster is ready, judged from the reports of its runs."""
