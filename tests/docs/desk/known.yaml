- metric: density/pod_ready_p99_s
  run: r81d3aa
  reason: the new kubelet
  expires: 2099-01-31
