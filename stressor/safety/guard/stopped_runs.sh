# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015 # "A and B, else C" is meant
# What a one-shot kill shares with the guards on its host. A tombstone makes a live run kill through all of its guards,
# so the load is often dead before a new connection arrives. The kill still reports whose it was, and how much.

# wake_guard -> WAKER: let a targeted guard find its tombstone now, instead of at its next tick. A child writes the
# event, because a guard that hangs may have a full FIFO. The caller ends that child.
wake_guard() {
    list_run_files guard.pid
    for wg_file in $RUN_FILES; do
        is_pid_file_alive "$wg_file" && [ -p "${wg_file%/*}/events" ] && can_fork || continue
        { echo w 1<>"${wg_file%/*}/events"; } </dev/null >/dev/null 2>&1 &
        WAKER=$!
        return 0
    done
}

# count_killed_pids DIR -> KILLED_COUNT: what this shell has killed, and what the busiest other one has for the run in
# DIR. Several shells may have signalled the same process, and a set of all would take seconds after a fork bomb.
count_killed_pids() {
    ck_most=0
    set +f
    for ck_file in "$1/killed" "$1"/*.killed; do
        [ "$ck_file" != "$ANSWER.killed" ] || continue
        ck_count=0
        { while read -r ck_pid; do
            set_has KILLED "$ck_pid" || ck_count=$((ck_count + 1))
        done <"$ck_file"; } 2>/dev/null
        [ "$ck_count" -le "$ck_most" ] || ck_most=$ck_count
    done
    set -f
    set_count KILLED
    KILLED_COUNT=$((SET_SIZE + ck_most))
}

# report_stopped_runs RUN|all COUNT: print a line for each such run that armed here and has been killed since. COUNT=no
# leaves out the processes, so that counting cannot delay a kill.
report_stopped_runs() {
    rs_must_count=$2 KILLED_COUNT=-
    set +f
    if [ "$1" = all ]; then set -- "$BASE"/*; else set -- "$BASE/$1"; fi
    set -f
    for rs_dir in "$@"; do
        is_run_id "${rs_dir##*/}" && [ -e "$rs_dir/armed" ] && line "$rs_dir/stopped" || continue
        case $LINE in *[!0-9]*) continue ;; esac
        rs_stopped_at=$LINE
        [ "$rs_must_count" = no ] || count_killed_pids "$rs_dir"
        now
        echo "! stopped ${rs_dir##*/} processes=$KILLED_COUNT age_ms=$(((NOW - rs_stopped_at) * 10))"
    done
}
