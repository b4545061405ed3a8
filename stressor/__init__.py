"""stressor load-tests a Kubernetes cluster and stops the load before the cluster fails."""

__version__ = "0.6.0.dev0"
USER_AGENT = f"stressor/{__version__}"
"""Sent with HTTP requests: web application firewalls reject requests without one."""
