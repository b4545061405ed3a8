"""Kubernetes API access: `model` defines the interface, `client` connects and `apiserver` probes /readyz."""
