"""Traffic as applications have it: DNS lookups, calls to a Service, and large packets between pods."""
