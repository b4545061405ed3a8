"""Access profiles: the ways in which operators reach real clusters, imitated on a running lab."""
