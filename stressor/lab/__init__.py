"""A real Kubernetes cluster on one machine, with fault injection, for testing stressor.

`requirements` checks the machine, `build` fills a cache (binaries, root filesystem, images), `up` creates and starts
the hosts, `faults` injects and heals faults, and `down` removes everything. `state` is the write-ahead record of what
was created.
"""
