# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015 # "A and B, else C" is meant
# What a one-shot kill shares with the guards on its host. A tombstone makes a live run kill through all of its guards,
# so the load is often dead before a new connection arrives. The kill still reports whose it was, and how much.

# wake_guard -> WAKER: let a targeted guard find its tombstone now, instead of at its next tick. A child writes the
# event, because a guard that hangs may have a full FIFO. The caller ends that child.
wake_guard() {
    WAKER=0
    list_run_files guard.pid
    for wg_file in $RUN_FILES; do
        is_pid_file_alive "$wg_file" && [ -p "${wg_file%/*}/events" ] && can_fork || continue
        { echo w 1<>"${wg_file%/*}/events"; } </dev/null >/dev/null 2>&1 &
        WAKER=$!
        return 0
    done
}

# count_killed_pids DIR -> SET_SIZE: the processes that this shell has killed, or any other for the run in DIR. Several
# shells may have signalled the same process.
count_killed_pids() {
    set_clear ALL_KILLED
    set_list KILLED
    for ck_pid in $WORDS; do set_add ALL_KILLED "$ck_pid"; done
    set +f
    for ck_file in "$1/killed" "$1"/*.killed; do
        { while read -r ck_pid; do set_add ALL_KILLED "$ck_pid"; done <"$ck_file"; } 2>/dev/null
    done
    set -f
    set_count ALL_KILLED
}

# report_stopped_runs RUN|all: print a line for each such run that armed here and has been killed since.
report_stopped_runs() {
    set +f
    if [ "$1" = all ]; then set -- "$BASE"/*; else set -- "$BASE/$1"; fi
    set -f
    for rs_dir in "$@"; do
        is_run_id "${rs_dir##*/}" && [ -e "$rs_dir/armed" ] && line "$rs_dir/stopped" || continue
        case $LINE in *[!0-9]*) continue ;; esac
        rs_stopped_at=$LINE
        count_killed_pids "$rs_dir"
        now
        echo "! stopped ${rs_dir##*/} processes=$SET_SIZE age_ms=$(((NOW - rs_stopped_at) * 10))"
    done
}
