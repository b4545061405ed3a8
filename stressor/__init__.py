"""stressor load-tests a Kubernetes cluster and stops the load before the cluster fails."""

__version__ = "0.5.0"
USER_AGENT = f"stressor/{__version__}"
"""Sent with HTTP requests: web application firewalls reject requests without one."""
