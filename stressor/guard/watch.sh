# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# The `watch` job: report the running load, and record its cgroups so that a kill needs no scan.
#
# A full scan of 2,000 processes every 10 s would cost several percent of a core (I10). New load consists of new
# processes, so while load runs, a watch reads only the load that it knows and the PIDs that were assigned recently.
# Kills and proofs always scan everything.

# read_pid_counters -> LAST_PID (assigned most recently), FORKS (since boot). False if either is unreadable.
read_pid_counters() {
    FORKS=''
    line /proc/loadavg
    LAST_PID=${LINE##* }
    find_line /proc/stat 'processes ' note_fork_count
    case $LAST_PID,$FORKS in ,* | *, | *[!0-9,]*) LAST_PID=0 FORKS=0 && return 1 ;; esac
}

note_fork_count() {
    FORKS=$2
}

# begin_pid_window: at arming, before any load of the run exists.
begin_pid_window() {
    read_pid_counters
    RECENT_FROM=$LAST_PID NEXT_RECENT_FROM=$LAST_PID WINDOW_MOVED_AT=$NOW HAS_LOAD=no
}

# move_pid_window -> RECENT_FROM: the PIDs above it were assigned in the last 30 s or more. A container's first process
# gets its marks some time after its PID, so one look is not enough. 0 if PIDs may have wrapped around. That can pass
# unnoticed only after more forks than there are free PIDs, which is over 20,000 on a host of the supported size.
move_pid_window() {
    mp_pid=$LAST_PID mp_forks=$FORKS
    now
    if ! read_pid_counters || [ "$LAST_PID" -lt "$mp_pid" ] || [ $((FORKS - mp_forks)) -gt 10000 ]; then
        RECENT_FROM=0 NEXT_RECENT_FROM=$LAST_PID WINDOW_MOVED_AT=$NOW
    elif [ $((NOW - WINDOW_MOVED_AT)) -ge 3000 ]; then
        RECENT_FROM=$NEXT_RECENT_FROM NEXT_RECENT_FROM=$LAST_PID WINDOW_MOVED_AT=$NOW
    fi
}

# is_recent_or_load PID. The range test spares most PIDs the slower lookup.
is_recent_or_load() {
    [ "$1" -gt "$RECENT_FROM" ] && [ "$1" -le "$LAST_PID" ] && return 0
    [ "$1" -ge "$LOWEST_LOAD_PID" ] && [ "$1" -le "$HIGHEST_LOAD_PID" ] && set_has LOAD_PIDS "$1"
}

# note_load ENTRY: count a marked process, and record its cgroup at once, because the rest of the scan may hang.
note_load() {
    token "$P_COMM"
    case ,$COMMS, in *,"$TOKEN",*) ;; *) [ "${#COMMS}" -gt 200 ] || COMMS=${COMMS:+$COMMS,}$TOKEN ;; esac
    pid_of "${1%:*}"
    set_has LOCATED_PIDS "$PID" && return 0
    cgroup_of "${1%:*}" && set_add LOAD_CGROUPS "$CG" || return 0
    list_cgroup_pids "$CG"
    for nl_pid in $LISTED; do set_add LOCATED_PIDS "$nl_pid"; done
    record_if_load_only "$KIND:$CG:$1" || set_add MIXED_CGROUPS "$KIND:$CG:$1"
}

# record_if_load_only KNOWN_ENTRY
record_if_load_only() {
    parse_known_entry "$1"
    set_has KNOWN_DIRS "$CG" && return 0
    prefer_rep "$REP"
    is_load_only "$CG" && record_cgroup "$1"
}

# remember_load_pids -> the set LOAD_PIDS and its range, HAS_LOAD
remember_load_pids() {
    set_clear LOAD_PIDS
    HAS_LOAD=no
    for rl_entry in $MARKED; do
        pid_of "${rl_entry%:*}"
        set_add LOAD_PIDS "$PID"
        [ "$HAS_LOAD" = yes ] || HAS_LOAD=yes LOWEST_LOAD_PID=$PID HIGHEST_LOAD_PID=$PID
        [ "$PID" -ge "$LOWEST_LOAD_PID" ] || LOWEST_LOAD_PID=$PID
        [ "$PID" -le "$HIGHEST_LOAD_PID" ] || HIGHEST_LOAD_PID=$PID
    done
}

# watch_report: false if the scan was ended early.
watch_report() {
    set_clear LOCATED_PIDS LOAD_CGROUPS MIXED_CGROUPS
    ON_MARKED=note_load COMMS='' MARKED=''
    move_pid_window
    if [ "$HAS_LOAD" = yes ] && [ "$RECENT_FROM" -gt 0 ]; then
        IS_WANTED=is_recent_or_load HAS_LOAD=no
        scan || return 1
        IS_WANTED=''
    fi
    # Only a full scan may report that there is no load.
    [ -n "$MARKED" ] || scan || return 1
    # The other processes of such a cgroup may have turned out to be load too.
    set_list MIXED_CGROUPS
    for wa_entry in $WORDS; do record_if_load_only "$wa_entry"; done
    remember_load_pids
    set_count LOAD_PIDS
    wa_processes=$SET_SIZE
    set_count LOAD_CGROUPS
    printf 'watch processes=%s cgroups=%s comms=%s\n' "$wa_processes" "$SET_SIZE" "${COMMS:--}"
}
