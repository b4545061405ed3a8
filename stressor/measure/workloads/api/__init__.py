"""The `api` workload: request load on the API servers."""
