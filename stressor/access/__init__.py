"""Reach things: hosts over SSH, the Kubernetes API, web servers, and the operator's inventory, settings and state.

Each adapter translates its library's errors, and decides nothing about a run.
"""
