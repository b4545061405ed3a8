# Is the control plane well while load is on? For `stressor metrics`: docs/metrics.md.
#
# Your Prometheus has to scrape API servers and etcd. kubeadm's etcd shows its metrics on the node's own
# loopback only, and a managed cluster has none to see: take its queries out of a copy of this file, or
# they stay invalid.
profile: control-plane
step: 30s
variables:
  apiserver_job: {value: apiserver}        # a regular expression, as after each =~
  etcd_job: {value: ".*etcd.*"}
  rate: {duration: 2m}                     # at least twice the time between two scrapes
queries:
  # Who was not scraped has no part in any other figure.
  - name: apiserver_down_count
    query: sum(1 - up{job=~$apiserver_job})
  - name: etcd_down_count
    query: sum(1 - up{job=~$etcd_job})

  # Reads of one object or namespace, and writes: what streams, or lists a whole cluster, takes as long as
  # it is.
  - name: apiserver_read_p99_s
    query: >-
      histogram_quantile(0.99, sum by (le) (rate(apiserver_request_duration_seconds_bucket{
      job=~$apiserver_job, verb=~"GET|LIST", scope=~"resource|namespace",
      subresource!~"log|exec|attach|portforward|proxy"}[$rate])))
  - name: apiserver_write_p99_s
    query: >-
      histogram_quantile(0.99, sum by (le) (rate(apiserver_request_duration_seconds_bucket{
      job=~$apiserver_job, verb=~"POST|PUT|PATCH|APPLY|DELETE",
      subresource!~"exec|attach|portforward|proxy"}[$rate])))
  - name: apiserver_requests_per_s
    query: sum(rate(apiserver_request_total{job=~$apiserver_job}[$rate]))
  # A code that was never answered has no series. That is a zero only where others have some.
  - name: apiserver_errors_per_s
    query: >-
      sum(rate(apiserver_request_total{job=~$apiserver_job, code=~"5.."}[$rate]))
      or 0 * sum(rate(apiserver_request_total{job=~$apiserver_job}[$rate]))
  - name: apiserver_throttled_per_s
    query: >-
      sum(rate(apiserver_request_total{job=~$apiserver_job, code="429"}[$rate]))
      or 0 * sum(rate(apiserver_request_total{job=~$apiserver_job}[$rate]))
  - name: apiserver_inflight_count
    query: sum by (request_kind) (apiserver_current_inflight_requests{job=~$apiserver_job})
  - name: apiserver_cpu_cores
    query: sum by (instance) (rate(process_cpu_seconds_total{job=~$apiserver_job}[$rate]))
  - name: apiserver_memory_bytes
    query: sum by (instance) (process_resident_memory_bytes{job=~$apiserver_job})

  - name: etcd_wal_fsync_p99_s
    query: >-
      histogram_quantile(0.99, sum by (le, instance) (
      rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~$etcd_job}[$rate])))
  - name: etcd_backend_commit_p99_s
    query: >-
      histogram_quantile(0.99, sum by (le, instance) (
      rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~$etcd_job}[$rate])))
  # An etcd of one member has no peers, and this stays invalid.
  - name: etcd_peer_round_trip_p99_s
    query: >-
      histogram_quantile(0.99, sum by (le, instance) (
      rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~$etcd_job}[$rate])))
  - name: etcd_without_leader_count
    query: sum(1 - etcd_server_has_leader{job=~$etcd_job})
  - name: etcd_leader_changes_count
    query: max(increase(etcd_server_leader_changes_seen_total{job=~$etcd_job}[$elapsed]))
    instant: true
  - name: etcd_proposals_pending_count
    query: max by (instance) (etcd_server_proposals_pending{job=~$etcd_job})
  - name: etcd_db_bytes
    query: max by (instance) (etcd_mvcc_db_total_size_in_bytes{job=~$etcd_job})
