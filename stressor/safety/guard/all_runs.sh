# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# What differs when RUN is "all". Such a kill must do all that a kill of each run would, and leave nothing behind that
# could harm a later run.

# list_run_files NAME -> RUN_FILES: that file of the run, or of every run for "all".
list_run_files() {
    RUN_FILES=$DIR/$1
    [ "$RUN" = all ] || return 0
    set +f
    set -- "$BASE"/*/"$1"
    set -f
    RUN_FILES=$*
}

# parse_named_run RUN:LEFT_S -> NAMED_RUNS ("RUN:CENTISECONDS" each, with no number for "-"). False if it is invalid.
parse_named_run() {
    CENTIS=''
    is_run_id "${1%%:*}" || return 1
    [ "${1#*:}" = - ] || parse_centiseconds "${1#*:}" || return 1
    NAMED_RUNS="$NAMED_RUNS ${1%%:*}:$CENTIS"
}

# borrow_run_dir -> DIR: a host that cannot fork cannot create a directory, so use one that a guard has prepared.
borrow_run_dir() {
    list_run_files cold
    for br_fifo in "$DIR/cold" $RUN_FILES; do
        [ -p "$br_fifo" ] || continue
        DIR=${br_fifo%/*}
        return 0
    done
}

# read_arming_time -> ARMED: when the first targeted run was armed here, or 0 if that is unknown. No load is older.
read_arming_time() {
    ARMED=''
    list_run_files armed
    for ra_file in $RUN_FILES; do
        line "$ra_file"
        case $LINE in '' | *[!0-9]*) LINE=0 ;; esac
        if [ -z "$ARMED" ] || [ "$LINE" -lt "$ARMED" ]; then ARMED=$LINE; fi
    done
}

# mark_all_killed: write a tombstone for every run that armed here or that the caller named. A named run may be about
# to arm, or the host may have lost its directory in a reboot. Earlier reasons are reported only for named runs.
mark_all_killed() {
    ma_dir=$DIR
    tombstone "$REASON"
    for ma_entry in $NAMED_RUNS; do
        DIR=$BASE/${ma_entry%:*}
        if [ ! -d "$DIR" ] && can_fork; then { mkdir "$DIR"; } 2>/dev/null; fi
        mark_killed
    done
    list_run_files guard.pid
    for ma_file in $RUN_FILES; do
        DIR=${ma_file%/*}
        [ ! -e "$ma_file" ] || tombstone "$REASON"
    done
    DIR=$ma_dir
}

# ensure_late_loop_per_run -> LATE_S: the longest loop. Each killed run gets a separate loop and deadline, because a
# loop for all runs would kill the next run.
ensure_late_loop_per_run() {
    el_longest=none el_minimum=$LATE_MIN
    list_run_files tombstone
    for el_file in $RUN_FILES; do
        DIR=${el_file%/*}
        RUN=${DIR##*/} LATE_MIN=$el_minimum
        is_run_id "$RUN" || continue
        for el_entry in $NAMED_RUNS; do
            [ "${el_entry%:*}" != "$RUN" ] || LATE_MIN=${el_entry#*:}
        done
        ensure_late_loop
        [ "$LATE_S" != none ] || continue
        if [ "$el_longest" = none ] || [ "$LATE_S" -gt "$el_longest" ]; then el_longest=$LATE_S; fi
    done
    LATE_S=$el_longest
}
