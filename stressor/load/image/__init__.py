"""The load image: build it, push it, and deliver it to the nodes."""
