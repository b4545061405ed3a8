# The image of the load pods. `stressor image build` builds it. By hand, from the parent folder:
#   podman build -f containers/load.Containerfile -t REGISTRY/stressor-load:1 containers
# Debian 13 has iperf3 3.18, which runs each stream in its own thread.
ARG BASE=docker.io/library/debian:13-slim
FROM ${BASE} AS tools
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        busybox-static curl fio iperf3 stress-ng \
    && rm -rf /var/lib/apt/lists/*
# Keep only the programs and their libraries. The packages also bring Python and a graphics stack, and every byte of
# the image is written to a disk that etcd may use. status.d lists the packages for vulnerability scanners.
RUN set -eu; \
    mkdir -p /out/usr/bin /out/usr/lib /out/usr/lib64 /out/usr/local/bin /out/etc /out/var/lib/dpkg/status.d; \
    mkdir -m 1777 /out/tmp /out/var/tmp; \
    for dir in bin lib lib64; do ln -s "usr/$dir" "/out/$dir"; done; \
    cd /usr/bin; \
    programs='fio stress-ng iperf3 busybox curl dash timeout sleep cat date mkdir env test [ printf echo rm ls head \
        tail wc sync dd df stat id nproc sort tr cut seq touch true false cp mv mktemp tee grep sed'; \
    set -f; \
    libraries=$(ldd $programs | sed -n 's|.*[[:space:]]\(/[^ ]*\) (0x.*|\1|p' | sort -u); \
    files="$(printf '/usr/bin/%s ' $programs) $libraries"; \
    for file in $files; do mkdir -p "/out${file%/*}"; cp -L "$file" "/out$file"; done; \
    ln -s dash /out/usr/bin/sh; \
    cp /etc/passwd /etc/group /etc/os-release /etc/debian_version /out/etc/; \
    for package in $(dpkg-query -S $(realpath $files) | grep -v '^diversion' | cut -d: -f1 | sort -u); do \
        dpkg-query -s "$package" >"/out/var/lib/dpkg/status.d/$package"; \
        cp --parents -L "/usr/share/doc/$package/copyright" /out || true; \
    done
# Debian has no vegeta package. Go verifies the modules against its checksum database.
ARG VEGETA=
ARG GOPROXY
RUN set -eu; \
    [ -n "$VEGETA" ] || exit 0; \
    apt-get update; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates golang-go; \
    module="github.com/tsenart/vegeta/v12@$VEGETA"; \
    CGO_ENABLED=0 GOBIN=/out/usr/bin go install -trimpath -ldflags "-s -w -X main.Version=$VEGETA" "$module"; \
    install -D -m 644 "$(go env GOMODCACHE)/$module/LICENSE" /out/usr/share/doc/vegeta/copyright
# Docker's classic builder cannot set a mode in COPY.
COPY entrypoint.sh /out/usr/local/bin/stressor-entry
RUN chmod 755 /out/usr/local/bin/stressor-entry

FROM scratch
COPY --from=tools /out /
ENV PATH=/usr/local/bin:/usr/bin
USER 65534:65534
ENTRYPOINT ["/usr/local/bin/stressor-entry"]
