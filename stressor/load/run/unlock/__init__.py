"""`stressor unlock`: releases the cluster lock of a run that is proven to be over."""
