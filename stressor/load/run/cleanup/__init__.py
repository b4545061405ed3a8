"""`stressor cleanup`: removes what a run left in the cluster and on its hosts."""
