"""`stressor abort`: kill the load over SSH and prove that it is gone."""
