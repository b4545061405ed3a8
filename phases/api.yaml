# How many requests a second can one API server take before it slows down or fails over 1% of them?
# Lists, watches, creates and deletes rise up to 100 a second, the most that stressor sends to a server.
# About 90 seconds. See `stressor docs control-plane`.
suite: api
baseline: 10s
phases:
  - name: api-ramp
    kind: api
    placement:
      role: control_plane
      count: 1
      workers_only: {role: worker, count: 1}  # the requests then go to the kubeconfig's endpoint
    hold: 8s
    cool_down: 2s
    deadline: 60s
    params: {clients: 30}    # at the ceiling, open watches alone occupy 10
    ramp: {to: 100, step: 25, resolution: 5}
    extend: {baseline: 40s, hold: 16s, cool_down: 20s}
