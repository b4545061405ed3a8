"""Judge the latency probe's requests against an objective. Every module is pure."""
