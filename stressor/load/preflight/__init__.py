"""`stressor preflight`: checks of hosts and cluster before any load starts."""
