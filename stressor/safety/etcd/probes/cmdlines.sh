# shellcheck shell=sh
# shellcheck disable=SC2154 # processes.sh comes first
# Print the command lines of etcd, its shim and the API server, and etcd's ETCD_ variables. This is a separate
# frame, so that the other facts have already arrived if reading a stuck process's memory blocks.
print_cmdline() {
    # shellcheck disable=SC2086
    $limit tr '\000\n' '\n ' 2>/dev/null <"/proc/$1/cmdline" | sed "s/^/argv:$1=/"
}

[ "$is_listing_complete" = yes ] || exit 1
running "$ETCD" | while read -r pid _; do
    print_cmdline "$pid"
    $limit tr '\000\n' '\n ' 2>/dev/null <"/proc/$pid/environ" |
        grep -E '^ETCD_[A-Z_]+=' | grep -Ev 'TOKEN|PASSWORD|SECRET' | sed "s/^/env:$pid=/"
    shim "$pid" | while read -r parent _; do
        print_cmdline "$parent"
    done
done
running "$APISERVER" | while read -r pid _; do
    print_cmdline "$pid"
done
