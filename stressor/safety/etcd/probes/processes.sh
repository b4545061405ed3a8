# shellcheck shell=sh
# Shared by the scripts that find etcd processes. A process is identified by its executable, not its name.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
# All k3s components are one executable. The parser identifies the server by what it holds open.
ETCD='(etcd|k3s|k3s-server)'
APISERVER='(kube-apiserver|hyperkube)'

# One ls reads all links without a fork per process. -n avoids user name lookups, which may need a directory service
# that is down.
executables=$(
    {
        $limit ls -ln /proc/[0-9]*/exe
        echo "status=$?"
    } 2>/dev/null | grep -E "^status=|/($ETCD|$APISERVER)"
)
# ls exits with 1 or 2 for a process without an executable. After any other failure, such as the timeout, a missing
# etcd may still be running.
# shellcheck disable=SC2034 # the scripts after this one use it
case $executables in
*status=[012]) is_listing_complete=yes ;;
*) is_listing_complete=no executables='' ;;
esac

# running PATTERN: `PID FILE` of each process whose executable matches $ETCD or $APISERVER.
running() {
    printf '%s\n' "$executables" |
        grep -E " -> .*/$1( \\(deleted\\))?\$" |
        while IFS= read -r line; do
            pid=${line#* /proc/}
            file=${line#* -> }
            echo "${pid%%/*} ${file% (deleted)}"
        done
}

# shim PID: `PID FILE` of its parent, if that is a container runtime shim.
shim() {
    { read -r stat <"/proc/$1/stat"; } 2>/dev/null || return 0
    parent=${stat##*) }
    parent=${parent#* }
    parent=${parent%% *}
    file=$(readlink "/proc/$parent/exe" 2>/dev/null)
    case ${file##*/} in containerd-shim* | conmon*) echo "$parent ${file% (deleted)}" ;; esac
}
