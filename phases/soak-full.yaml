# CPU, memory, disk, idle pods, network traffic and API load at once, for two minutes: does latency
# drift, memory leak, an API server restart, or the etcd leader change? See `stressor docs compute`.
#
# It starts only where storage isolation is settled, and `host_path` must exist on each worker and be
# writable by user 65534. To soak without disk load, copy this file, set `kind: soak`, and remove the
# last two lines. For a real soak, hold for hours and take the levels from `--levels-from RUN`.
suite: soak-full
baseline: 20s
phases:
  - name: soak
    kind: soak_disk
    placement: {role: worker, avoid_etcd: true}
    warm_up: 5s
    hold: 120s               # its first and last thirds are compared
    cool_down: 20s           # long enough to see latency return to the baseline
    deadline: 210s
    params:
      workers: 1
      load: 20%
      bytes: 128MiB
      idle_pods: 3           # on each node
      network_mbps: 20       # from the second node to the first
      requests_per_s: 5      # to each API server
      rate_iops: 5           # synced writes a second on each node
      host_path: /var/lib/stressor-scratch
