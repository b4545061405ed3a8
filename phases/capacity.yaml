# What is the highest load at which 99% of writes succeed within 1 s? One answer each for CPU, memory, API rate,
# pods held, pod starts, disk and network, usually in 5 to 25 minutes each. See `stressor docs capacity`.
#
# It needs `stressor init` and `stressor preflight --prepare`, and no edited file. `--phases cpu` runs one search.
# A phase that cannot run safely on your cluster is listed as not measured, with the command that enables it:
#   - API rate and disk need the bystanders that `init` asks for.
#   - Disk needs a recent etcd snapshot, and storage that is proven separate from etcd's. Without that proof, add
#     `--accept-unknown-storage REASON --set disk.ramp.to=IOPS`.
#   - Network needs two workers. Disk and network need the privileged Pod Security level.
#   - On a managed cluster, load that writes to etcd or storage needs `--accept unwatched-etcd=REASON`.
#
# `hold` is the length of a confirmation. Rises take an eighth of it, and the idle checks half.
suite: capacity
baseline: 2s
phases:
  - name: cpu
    kind: cpu
    optional: true
    placement:
      role: control_plane
      count: 1
      etcd_leader: true
      workers_only: {role: worker, count: 1}  # managed clusters have no control-plane nodes
    warm_up: 1s
    hold: 120s
    deadline: 180s
    objective: {within: 1s, share: 99%}
    ramp: {growth: 25%}

  - name: memory
    kind: memory
    optional: true
    placement: {role: worker, count: 1, avoid_etcd: true, smallest: true}
    warm_up: 2s              # raised on large nodes, which take longer to fill
    hold: 120s
    deadline: 180s
    objective: {within: 1s, share: 99%}
    ramp: {to: 75%}

  - name: api
    kind: api_distributed    # where pods cannot send this load, stressor sends up to 100 requests a second itself
    optional: true
    placement: {role: worker, count: 1, avoid_etcd: true}
    hold: 120s
    deadline: 180s
    objective: {within: 1s, share: 99%}
    params: {writes: 30%, pods: 1}
    ramp: {growth: 25%}

  - name: pods-held
    kind: pods_held
    optional: true
    placement: {role: worker, max_count: 3, avoid_etcd: true}
    hold: 120s
    deadline: 240s
    objective: {within: 1s, share: 99%}
    ramp: {to: 80%}

  - name: pod-starts
    kind: pod_rate
    optional: true
    placement: {role: worker, max_count: 3, avoid_etcd: true}
    hold: 120s
    deadline: 240s
    objective: {within: 1s, share: 99%}
    ramp: {growth: 25%}

  - name: disk
    kind: disk
    optional: true
    placement: {role: worker, count: 1, avoid_etcd: true}
    hold: 120s
    deadline: 180s
    objective: {within: 1s, share: 99%}
    params: {profile: sync, host_path: /var/lib/stressor-scratch}
    ramp: {growth: 25%}      # no `to`: only proven storage may use the default ceiling

  - name: network
    kind: network
    optional: true
    placement: {role: worker, count: 2, avoid_etcd: true}
    warm_up: 1s
    hold: 10s
    cool_down: 2s
    deadline: 60s
    objective: {within: 1s, share: 99%}
    steps:
      - {path: host, streams: 8}
      - {path: pod, streams: 8}
      - {path: pod, streams: 8}
      - {path: host, streams: 8}
