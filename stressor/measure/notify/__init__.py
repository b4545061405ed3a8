"""Webhooks, Grafana annotations and Alertmanager silences."""
