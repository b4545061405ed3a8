# Did the kubelet, the container runtime, the API servers or etcd become slower? It takes about 5 minutes, and is the
# default of `stressor nightly`. To check an upgrade, run it before and after, and use `stressor compare`.
#
# It has no disk load. Where writes to etcd are not allowed, the fill is slower and `api` is left out.
# See `stressor docs nightly`.
suite: regression
baseline: 5s
phases:
  - name: pod-fill
    kind: pod_rate
    placement: {role: worker, max_count: 1, avoid_etcd: true}
    hold: 10s
    deadline: 120s           # raised by the time that a slow node needs to fill and to empty
    objective: {within: 1s, share: 99%}
    params: {fill: 80%, cpu_profile: true}

  - name: api
    kind: api
    optional: true
    placement:
      role: control_plane
      max_count: 3
      workers_only: {role: worker, count: 1}  # the requests then go to the kubeconfig's endpoint
    hold: 45s
    cool_down: 5s
    deadline: 120s
    objective: {within: 1s, share: 99%}
    params: {requests_per_s: 15, measure_cpu: true, cpu_profile: true}
