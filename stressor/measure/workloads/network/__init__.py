"""The `network` workload: iperf3 between nodes."""
