# The metrics profile (docs/results.md) of `stressor psi compare` and `psi experiment`. Each query returns one
# series, averaged over Prometheus instances or kubelets. Pod addresses and names change with a reboot, so
# individual series from before could not be matched with those from after.
profile: psi-experiment
step: 30s
variables:
  prometheus_job: {value: ".*prometheus.*"}           # after =~
  kubelet_job: {value: kubelet}
  rate: {duration: 2m}                                # at least twice the time between two scrapes
queries:
  # Falls back to the kubelets' metrics without kube-state-metrics.
  - name: containers_count
    query: >-
      count(kube_pod_container_info)
      or count(count by (namespace, pod, container) (container_memory_rss{container!~"POD|"}))
  # No series count as zero only if other cAdvisor series exist.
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

  # These four are not compared. They detect restarts, head truncations and churn.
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
