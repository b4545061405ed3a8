# shellcheck shell=sh
# Run one step of a restore on this host. $1: the seconds to wait for an earlier step. Then come the command that tells
# whether the step is complete, the background server, and the step's commands. Each is a count and that many words:
#   300  3 test -e /done  0  2 mkdir /a  2 touch /done
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
state=/run/stressor/restore
umask 077
# A step runs to its end when stressor or the connection dies. For that, its output goes to files first.
trap '' HUP PIPE
mkdir -p "$state" || exit 1
exec 9>>"$state/lock"
flock -w "$1" 9 || { echo "an earlier step of the restore is still running" >&2; exit 1; }
shift

# exec_first COUNT WORD...: run the first COUNT words. An ETCD_ variable of the login would add to their flags.
exec_first() {
    count=$1 at=0
    shift
    for word; do
        [ "$at" -gt 0 ] || set --
        [ "$at" -ge "$count" ] || set -- "$@" "$word"
        at=$((at + 1))
    done
    exec env -i PATH="$PATH" HOME="$state" LC_ALL=C "$@" </dev/null 9>&-
}

run_step() {
    # Is the step complete?
    if [ "$1" -gt 0 ] && (exec_first "$@"); then return 0; fi
    shift "$(($1 + 1))"
    # The background server.
    server='' status=0
    if [ "$1" -gt 0 ]; then
        (exec_first "$@") >/dev/null 2>&1 &
        server=$!
    fi
    shift "$(($1 + 1))"
    # The commands, until one fails.
    while [ "$#" -gt 0 ] && [ "$status" -eq 0 ]; do
        (exec_first "$@") 2>"$state/errors"
        status=$?
        [ "$status" -eq 0 ] || echo "${2##*/} exited with $status" >>"$state/errors"
        shift "$(($1 + 1))"
    done
    [ -z "$server" ] || { kill -KILL "$server"; wait "$server"; }
    return "$status"
}

if run_step "$@" >"$state/output" 2>/dev/null; then
    cat "$state/output" && printf '\nstressor-restore done\n'
else
    tail -n 20 "$state/errors" >&2
    exit 1
fi
