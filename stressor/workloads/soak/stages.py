"""The stages of a soak. Each is one step, with a share of the CPU, memory, pods and API rate that stand for 100%."""

STAGE = "stage"
"""The parameter that makes a step a stage. Its value is the share, such as 25%."""
NO_CPU, NO_MEMORY, NO_PODS, NO_API = "no_cpu", "no_memory", "no_pods", "no_api"
"""Planning sets these to the reason why that load is left out."""
