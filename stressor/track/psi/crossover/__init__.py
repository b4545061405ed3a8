"""Crossover experiment: hosts alternate between PSI on and off."""
