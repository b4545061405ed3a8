# What kubelets and API servers take for the same load, night after night. For `stressor nightly --metrics`:
# docs/nightly.md. A kubelet that took 32 % of a core instead of 25 % is how Red Hat found a regression of
# Kubernetes 1.33.
#
# Each query is over a whole phase, in which Prometheus has to scrape twice at least: name the phases that
# are long enough by --metrics-phase.
profile: nightly
step: 30s
variables:
  kubelet_job: {value: kubelet}            # a regular expression, as after each =~
  apiserver_job: {value: apiserver}
queries:
  - name: kubelet_cpu_cores
    query: avg(rate(process_cpu_seconds_total{job=~$kubelet_job}[$elapsed]))
    instant: true
    worse: higher
  - name: kubelet_memory_bytes
    query: avg(avg_over_time(process_resident_memory_bytes{job=~$kubelet_job}[$elapsed]))
    instant: true
    worse: higher
  # Of all together: which one has the clients is chance.
  - name: apiserver_cpu_cores
    query: sum(rate(process_cpu_seconds_total{job=~$apiserver_job}[$elapsed]))
    instant: true
    worse: higher
  - name: apiserver_memory_bytes
    query: sum(avg_over_time(process_resident_memory_bytes{job=~$apiserver_job}[$elapsed]))
    instant: true
    worse: higher
