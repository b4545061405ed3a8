# The stressor image for `stressor manifests cronjob`. In a clone, after `make dist` with Python 3.15:
#   podman build -f containers/cronjob.Containerfile -t REGISTRY/stressor:1 dist
ARG BASE=python:3.15-slim
FROM ${BASE}
# ssh refuses to run for a UID without a passwd entry.
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        ca-certificates openssh-client \
    && rm -rf /var/lib/apt/lists/* \
    && { getent passwd 1000 || useradd --uid 1000 --create-home stressor; }
COPY requirements.txt wheelhouse /usr/src/stressor/
RUN python3 -m venv /opt/stressor \
    && /opt/stressor/bin/pip install --no-cache-dir --no-index --find-links /usr/src/stressor \
        --require-hashes -r /usr/src/stressor/requirements.txt \
    && ln -s /opt/stressor/bin/stressor /usr/local/bin/stressor
USER 1000:1000
ENTRYPOINT ["stressor"]
