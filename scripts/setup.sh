#!/bin/sh
# Set up Debian 12 with Python 3.15, as root, for the lab and the tests after tier 1: packages, then .venv.
# The arguments are extra Debian packages. Safe to interrupt and to repeat: finished parts are skipped.
# Exits with 3 where it cannot install packages. The lab checks memory, disk space and the kernel itself.
set -eu
cd "$(dirname "$0")/.."

say() { printf 'setup: %s\n' "$*" >&2; }
refuse() {
    printf 'setup: REFUSED: %s\n' "$*" >&2
    exit 3
}

[ "$(id -u)" -eq 0 ] ||
    refuse "the lab's Debian packages need root. Use sudo, or \`make check\`, which needs neither"
command -v apt-get >/dev/null ||
    refuse "the lab's Debian packages need apt-get. Use Debian 12, or \`make check\`, which needs neither"

packages="ca-certificates git make gcc libc6-dev debootstrap systemd-container
iproute2 iptables procps kmod e2fsprogs util-linux fuse3 busybox dash openssh-client openssh-server
sudo curl wget buildah docker-registry $*"
missing=
for package in $packages; do
    state=$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null || true)
    if [ "$package" = busybox ] && command -v busybox >/dev/null; then continue; fi
    [ "$state" = installed ] || missing="$missing $package"
done
if [ -n "$missing" ]; then
    say "Debian packages (usually 1-2 min):$missing"
    # Tests need the sshd and registry binaries but no running service, so the packages' services are not started.
    policy=/usr/sbin/policy-rc.d
    if [ ! -e "$policy" ]; then
        trap 'rm -f /usr/sbin/policy-rc.d' EXIT INT TERM
        printf '#!/bin/sh\nexit 101\n' >"$policy"
        chmod 755 "$policy"
    fi
    apt-get update -qq
    # shellcheck disable=SC2086 # a list of package names, one word each
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing >/dev/null
fi

sh scripts/venv.sh
say "ready"
