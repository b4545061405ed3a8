"""Statistics: histograms, inference, knee detection and change-point detection."""
