"""Views of a run that is still going: `status`, the live screen and the exporter's values."""
