# What `stressor psi compare` and `psi experiment` ask: a metrics profile (docs/metrics.md) in which each
# query is one series, of one Prometheus or one kubelet on average. Addresses and names of pods change with
# a reboot, so single series of before could not be matched with those of after.
profile: psi-experiment
step: 30s
variables:
  prometheus_job: {value: ".*prometheus.*"}           # after =~
  kubelet_job: {value: kubelet}
  rate: {duration: 2m}                                # at least twice the time between two scrapes
queries:
  # Without kube-state-metrics, by the kubelets' own word.
  - name: containers_count
    query: >-
      count(kube_pod_container_info)
      or count(count by (namespace, pod, container) (container_memory_rss{container!~"POD|"}))
  # None are a zero only where other series of cAdvisor are there.
  - name: pressure_series_count
    query: count({__name__=~"container_pressure_.*"}) or 0 * count(container_memory_rss)
  # Some kubelets publish zeros where nothing is measured (kubernetes#136333).
  - name: measuring_series_count
    query: count(container_pressure_cpu_waiting_seconds_total > 0) or 0 * count(container_memory_rss)

  - name: prometheus_rss_bytes
    query: >-
      avg(process_resident_memory_bytes
      and on (instance, job) prometheus_tsdb_head_series{job=~$prometheus_job})
  - name: prometheus_series_count
    query: avg(prometheus_tsdb_head_series{job=~$prometheus_job})
  - name: kubelet_cpu_cores
    query: avg(rate(process_cpu_seconds_total{job=~$kubelet_job}[$rate]))
  - name: kubelet_rss_bytes
    query: avg(process_resident_memory_bytes{job=~$kubelet_job})
  - name: kubelet_slice_cpu_cores
    query: avg(rate(container_cpu_usage_seconds_total{id="/system.slice/kubelet.service"}[$rate]))
  - name: kubelet_slice_rss_bytes
    query: avg(container_memory_rss{id="/system.slice/kubelet.service"})
  - name: node_cpu_cores
    query: avg(sum by (instance) (rate(node_cpu_seconds_total{mode!~"idle|iowait|steal"}[$rate])))

  # These four are not compared: they say what else happened.
  - name: prometheus_start_s
    query: >-
      max(process_start_time_seconds
      and on (instance, job) prometheus_tsdb_head_series{job=~$prometheus_job})
  - name: kubelet_start_s
    query: max(process_start_time_seconds{job=~$kubelet_job})
  - name: prometheus_truncations_total
    query: min(prometheus_tsdb_head_truncations_total{job=~$prometheus_job})
  - name: prometheus_created_series_total
    query: avg(prometheus_tsdb_head_series_created_total{job=~$prometheus_job})
