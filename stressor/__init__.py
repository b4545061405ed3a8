"""stressor finds out what a Kubernetes cluster can carry, without killing it."""

__version__ = "0.1.0"
USER_AGENT = f"stressor/{__version__}"
"""Sent with HTTP requests: web application firewalls reject requests without one."""
