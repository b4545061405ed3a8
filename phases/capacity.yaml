# What is the highest load at which 99% of writes succeed within 1 s? One answer for each resource,
# usually in 5 to 25 minutes each. `--phases cpu` runs one. See `stressor docs capacity`.
# `hold` is the length of a confirmation. Rises take an eighth of it, and the idle checks half.
suite: capacity
baseline: 2s
phases:
  - name: cpu
    kind: cpu
    placement:
      role: control_plane
      count: 1
      workers_only: {role: worker, count: 1}  # managed clusters have no control-plane nodes
    warm_up: 1s
    hold: 120s
    deadline: 180s
    objective: {within: 1s, share: 99%}
    ramp: {growth: 25%}

  - name: memory
    kind: memory
    placement: {role: worker, count: 1, avoid_etcd: true}
    warm_up: 2s              # raised on large nodes, which take longer to fill
    hold: 120s
    deadline: 180s
    objective: {within: 1s, share: 99%}
    ramp: {to: 75%}
