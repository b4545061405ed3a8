# Does this cluster hold what production needs, all at once? See `stressor docs assessment`.
#
# With your own need:  stressor run readiness --requirements needs.yaml
# Overnight:           stressor run readiness --for 8h
#
# The requirements set the pods, the API rate, the pod starts, and the CPU and memory in use. A required burst,
# network throughput or disk rate gets a phase of its own afterwards.
suite: readiness
baseline: 30s                # long enough for the hundred fsyncs that judge etcd's disk at rest
phases:
  - name: soak
    kind: soak
    placement: {role: worker, avoid_etcd: true, max_count: 60}  # of more workers, these are a sample
    warm_up: 20s             # the loads start their pods and fill their memory, which delays other pods' starts
    hold: 5m                 # one window of Kubernetes' SLOs
    cool_down: 20s           # long enough to see latency return to the baseline
    deadline: 7m
    params: {need: true}
