"""Collect, decode, compare and draw CPU profiles of Go programs."""
