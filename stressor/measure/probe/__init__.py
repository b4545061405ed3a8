"""The latency probe: real API requests at a low rate, timed at the client in a process of its own."""
