# What pressure metrics (PSI) of containers cost a Prometheus and the kubelets: the queries of the one
# report that has figures (kubernetes#136642), and those that tell a restart or a truncated head from a
# saving. For `stressor metrics`, once before PSI is enabled and once some hours later: docs/metrics.md.
#
# Pods, containers and roles of nodes are told by kube-state-metrics. The chart kube-prometheus-stack drops
# what cAdvisor says of services, and so the queries named kubelet_slice_….
profile: psi-cost
step: 30s
variables:
  monitoring: {value: "(openshift-)?monitoring"}      # the namespace of your Prometheus; after =~
  kubelet_job: {value: kubelet}
  control_plane: {value: "control-plane|master"}      # roles whose kubelets are left out
  node: {value: node}                                 # the label of a node's name in series of kubelets
  rate: {duration: 2m}                                # at least twice the time between two scrapes
queries:
  - name: pods_count
    query: sum by (phase) (kube_pod_status_phase)
  - name: containers_count
    query: count(kube_pod_container_info)
  # None are a zero only where other series of cAdvisor are there.
  - name: pressure_series_count
    query: >-
      count({__name__=~"container_pressure_.*"})
      or 0 * count(container_cpu_usage_seconds_total)

  # The largest and not the sum: where two pages of a kubelet are scraped, both have the working set, and
  # a container that ended may count for 5 minutes more.
  - name: prometheus_rss_bytes
    query: max by (pod) (container_memory_rss{container="prometheus", namespace=~$monitoring})
  - name: prometheus_working_set_bytes
    query: >-
      max by (pod) (container_memory_working_set_bytes{container="prometheus", namespace=~$monitoring})
  - name: prometheus_head_series_count
    query: max by (instance) (prometheus_tsdb_head_series)
  - name: prometheus_new_series_count
    query: max by (instance) (increase(prometheus_tsdb_head_series_created_total[$elapsed]))
    instant: true
  # Memory falls after each of these two, whatever PSI costs.
  - name: prometheus_truncations_count
    query: max by (instance) (increase(prometheus_tsdb_head_truncations_total[$elapsed]))
    instant: true
  # By pod: one that came again, as after a reboot, has another address, and so another instance.
  - name: prometheus_restarts_count
    query: >-
      changes(max by (pod) (process_start_time_seconds
      and on (instance, job) prometheus_tsdb_head_series)[$elapsed:30s])
    instant: true

  # A kubelet that was not scraped has no part in any other figure. It has several pages, each with its up.
  - name: kubelet_down_count
    query: sum(max by (instance) (1 - up{job=~$kubelet_job}))
  # Roles are told of the label `node`, whatever it is called in series of kubelets.
  - name: kubelet_cpu_cores
    query: >-
      sum by (node) (label_replace(
      rate(process_cpu_seconds_total{job=~$kubelet_job}[$rate]), "node", "$1", $node, "(.+)"))
      unless on (node) kube_node_role{role=~$control_plane}
  - name: kubelet_memory_bytes
    query: >-
      sum by (node) (label_replace(
      process_resident_memory_bytes{job=~$kubelet_job}, "node", "$1", $node, "(.+)"))
      unless on (node) kube_node_role{role=~$control_plane}
  - name: kubelet_slice_cpu_cores
    query: >-
      sum by (node) (label_replace(
      rate(container_cpu_usage_seconds_total{id="/system.slice/kubelet.service"}[$rate]),
      "node", "$1", $node, "(.+)"))
      unless on (node) kube_node_role{role=~$control_plane}
  - name: kubelet_slice_memory_bytes
    query: >-
      sum by (node) (label_replace(
      container_memory_rss{id="/system.slice/kubelet.service"}, "node", "$1", $node, "(.+)"))
      unless on (node) kube_node_role{role=~$control_plane}
