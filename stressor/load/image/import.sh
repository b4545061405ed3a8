# shellcheck shell=sh disable=SC2154 # set by the caller or by runtime.sh
# Import a gzipped image archive. Follows runtime.sh.
# Prints "ready FIFO STORE". Other sessions write the archive to FIFO, and then a line on stdin ends the archive.
# The result is a line "done", "aborted" or "failed MESSAGE".
# The end of stdin, for example when the connection closes, kills the import and removes a partial image.
# So does `stressor abort`. Arguments: the run ID of the import, and the node's last abort before it.
run=$1 last_abort=$2

is_aborted() {
    [ -e "$root/run/stressor/$run/tombstone" ] && return 0
    abort=$(print_last_abort) && [ "$abort" != "$last_abort" ]
}

fail() {
    echo "failed $*"
    exit 1
}

if is_aborted; then
    echo aborted
    exit 1
fi
find_client || fail "$problem"
store=$(print_store_dir)
work=$(mktemp -d "$root/run/stressor-image.XXXXXX") || fail "cannot create a directory in /run"
trap 'rm -rf "$work"' EXIT
trap '' HUP PIPE
mkfifo "$work/gzip" "$work/tar" || fail "cannot create a FIFO in $work"

if [ "$runtime" = containerd ]; then set -- images import -; else set -- load; fi
gzip -dc <"$work/gzip" >"$work/tar" 2>/dev/null &
unzip=$!
exec_client "$@" <"$work/tar" >"$work/log" 2>&1 &
importer=$!

# This subshell holds the FIFO open between the chunks. A background job gets /dev/null as stdin, hence descriptor 4.
exec 4<&0
(
    exec 3>"$work/gzip"
    echo "ready $work/gzip $store"
    if read -r _ <&4; then
        exec 3>&-
        read -r _ <&4
    fi
    kill -KILL "$importer" "$unzip"
) 2>/dev/null &
watcher=$!

(
    until is_aborted; do sleep 0.5; done
    : >"$work/aborted"
    kill -KILL "$importer" "$unzip"
) >/dev/null 2>&1 4<&- &
abort_watcher=$!

wait "$importer"
status=$?
kill -KILL "$watcher" "$abort_watcher" "$unzip" 2>/dev/null
if [ "$status" -ne 0 ]; then
    [ -e "$work/aborted" ] && echo aborted
    # containerd registers an image before it unpacks it. The first pod would unpack the rest while etcd is not watched.
    [ "$runtime" = containerd ] && run_client images rm "$image" >/dev/null 2>&1
    fail "the import exited with $status: $(tail -n 1 "$work/log")"
fi
# The kubelet's garbage collection spares a pinned image. Older runtimes ignore the label, and the image works without it.
[ "$runtime" != containerd ] || run_client images label "$image" io.cri-containerd.pinned=pinned >/dev/null 2>&1
echo "done"
