# shellcheck shell=sh disable=SC2154 # set by the caller or by runtime.sh
# Import a gzipped image archive. Follows runtime.sh.
# Prints "ready FIFO STORE". Other sessions write the archive to FIFO, and then a line on stdin ends the archive.
# The last line of output is "done", or "failed MESSAGE".
# The end of stdin, for example when the connection closes, kills the import and removes a partial image.

fail() {
    echo "failed $*"
    exit 1
}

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

wait "$importer"
status=$?
kill -KILL "$watcher" "$unzip" 2>/dev/null
if [ "$status" -ne 0 ]; then
    # containerd registers an image before it unpacks it. The first pod would unpack the rest with nobody watching.
    [ "$runtime" = containerd ] && run_client images rm "$image" >/dev/null 2>&1
    fail "the import exited with $status: $(tail -n 1 "$work/log")"
fi
echo "done"
