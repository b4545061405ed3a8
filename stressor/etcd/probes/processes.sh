# shellcheck shell=sh
# Shared by the scripts that find etcd processes. A process is identified by its executable, not its name.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
# All k3s components are one executable. The parser identifies the server by its arguments.
# shellcheck disable=SC2034 # the scripts after this one use it
ETCD='(etcd|k3s|k3s-server)'

# running PATTERN: `PID FILE` of each process whose executable matches. One ls reads all links without a fork
# per process. -n avoids user name lookups, which may need a directory service that is down.
running() {
    # shellcheck disable=SC2012
    $limit ls -ln /proc/[0-9]*/exe 2>/dev/null |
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
    file=$(readlink "/proc/$parent/exe" 2>/dev/null </dev/null)
    case ${file##*/} in containerd-shim* | conmon*) echo "$parent ${file% (deleted)}" ;; esac
}
