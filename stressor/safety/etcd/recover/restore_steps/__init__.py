"""The steps of a restore, as data. `stressor recover` prints them, and `stressor etcd restore` also performs them."""
