"""`stressor init`: drafts an inventory from a cluster or an existing host list."""
