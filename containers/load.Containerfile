# The image of the load pods. Build it from the parent folder:
#   podman build -f containers/load.Containerfile -t REGISTRY/stressor-load:1 image
# Debian 12: stressor reads the output of its fio, stress-ng and iperf3 (`stressor docs signals`).
ARG BASE=debian:12-slim
FROM ${BASE}
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        busybox-static curl fio iperf3 stress-ng \
    && rm -rf /var/lib/apt/lists/*
COPY --chmod=755 entrypoint.sh /usr/local/bin/stressor-entry
USER 65534:65534
ENTRYPOINT ["/usr/local/bin/stressor-entry"]
