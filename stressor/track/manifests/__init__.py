"""Generate Kubernetes, systemd, Prometheus and Grafana configuration for stressor. Nothing is applied."""
