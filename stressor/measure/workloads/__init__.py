"""One package per phase `kind`.

To add a kind, create a package whose `workload` module defines `WORKLOAD` (see `base.workload.Workload`), and add its
name to `catalog`.
"""
