# shellcheck shell=sh
# shellcheck disable=SC2154 # processes.sh comes first
# Lists the etcd processes of a host with their data directory and metrics URLs.
# A process counts by its executable or by its name: names are readable without root.
candidates() {
    running "$ETCD" | cut -d ' ' -f 1
    grep -Elsx "$ETCD" /proc/[0-9]*/comm </dev/null | cut -d / -f 3
}

# read_list FILE: the NUL-separated items of a /proc file, one per line.
read_list() {
    # shellcheck disable=SC2086
    { $limit tr '\000\n' '\n ' <"$1"; } 2>/dev/null
}

# read_option NAME: the value of --NAME in $arguments.
read_option() {
    printf '%s\n' "$arguments" | sed -n -e "s/^--*$1=//p" -e "/^--*$1\$/{n;p;}" | tail -n 1
}

echo "net=$(readlink /proc/self/ns/net 2>/dev/null)"
candidates | sort -un | while read -r pid; do
    { read -r stat <"/proc/$pid/stat"; } 2>/dev/null || continue
    case ${stat##*) } in Z* | X*) continue ;; esac
    echo "pid=$pid"
    echo "net:$pid=$(readlink "/proc/$pid/ns/net" 2>/dev/null)"
    arguments=$(read_list "/proc/$pid/cmdline")
    variables=$(read_list "/proc/$pid/environ" |
        grep -E '^ETCD_(DATA_DIR|LISTEN_METRICS_URLS|CONFIG_FILE|FORCE_NEW_CLUSTER)=')
    printf '%s\n' "$variables" | sed "s/^/env:$pid=/"
    config=$(read_option config-file)
    [ -n "$config" ] || config=$(printf '%s\n' "$variables" | sed -n 's/^ETCD_CONFIG_FILE=//p')
    file=$(readlink "/proc/$pid/exe" 2>/dev/null)
    case $stat:${file##*/} in
    *' (k3s'* | *:k3s*)
        # k3s overwrites its arguments. Its executable is below its data directory.
        case $file in */data/*/bin/*) base=${file%/data/*/bin/*} ;; *) base=/var/lib/rancher/k3s ;; esac
        config=$base/server/db/etcd/config
        # The agent, containerd and kubectl are the same file, and a server may use SQLite instead. Some releases
        # give a server the title of an agent, so an open db decides first.
        # shellcheck disable=SC2012
        db=$(ls -ln "/proc/$pid/fd" 2>/dev/null | sed -n 's|^.* -> \(/.*\)/member/snap/db$|\1|p' | head -n 1)
        # At each start, k3s reads a copy of its data with force-new-cluster on. That copy is not the member.
        case $db in */server/db/etcd-tmp) db=${db%-tmp} ;; esac
        if [ -n "$db" ]; then
            config=$db/config
        elif [ -n "$arguments" ] && ! printf '%s\n' "$arguments" | head -n 2 | grep -Eq '(^|[ /-])server( |$)'; then
            echo "other:$pid=yes"
        elif [ -x "/proc/$pid/root$base/server/db" ] && [ ! -e "/proc/$pid/root$config" ]; then
            echo "other:$pid=yes"
        fi
        ;;
    *)
        case $(printf '%s\n' "$arguments" | sed -n 2p) in grpc-proxy | gateway) echo "other:$pid=yes" ;; esac
        echo "data-dir:$pid=$(read_option data-dir)"
        echo "listen-metrics-urls:$pid=$(read_option listen-metrics-urls)"
        printf '%s\n' "$arguments" | sed -n "s/^--*force-new-cluster\(=.*\)\{0,1\}\$/flag:$pid=&/p"
        ;;
    esac
    [ -n "$config" ] || continue
    echo "config-file:$pid=$config"
    # shellcheck disable=SC2086
    $limit grep -Es '^(data-dir|listen-metrics-urls|force-new-cluster):' "/proc/$pid/root$config" </dev/null |
        sed "s/^/config:$pid=/"
done
# With hidepid, the processes of other users are invisible, and so is pid 1.
grep -qs '' /proc/1/comm </dev/null && command -v cut >/dev/null && command -v sort >/dev/null &&
    [ "$is_listing_complete" = yes ] && echo complete=yes
