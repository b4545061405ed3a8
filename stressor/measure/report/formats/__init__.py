"""Render a report: as text, JSON, HTML, JUnit, Markdown or Prometheus metrics."""
