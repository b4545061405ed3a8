"""The report as one HTML file. Charts are drawn in Python; the script only adds hover, zoom and refresh."""
