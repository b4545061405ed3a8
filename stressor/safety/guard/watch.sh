# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# The `watch` job: report the running load, and record its cgroups so that a kill needs no scan.
#
# A full scan of 2,000 processes every 10 s would cost several percent of a core (I10). New load consists of new
# processes, so while load runs, a watch reads only the recorded cgroups and the PIDs that were assigned recently.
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
    RECENT_FROM=$LAST_PID NEXT_RECENT_FROM=$LAST_PID WINDOW_MOVED_AT=$NOW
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

# count_process PID NAME -> the set LOAD_PIDS, COMMS
count_process() {
    set_add LOAD_PIDS "$1"
    token "$2"
    case ,$COMMS, in *,"$TOKEN",*) ;; *) [ "${#COMMS}" -gt 200 ] || COMMS=${COMMS:+$COMMS,}$TOKEN ;; esac
}

# count_recorded_load: count the processes that the last watch found and that are still in a recorded cgroup.
count_recorded_load() {
    set_list KNOWN_DIRS
    for cr_dir in $WORDS; do
        list_cgroup_pids "$cr_dir"
        cr_has_load=no
        for cr_pid in $LISTED; do
            set_has EARLIER_PIDS "$cr_pid" && line "/proc/$cr_pid/comm" || continue
            count_process "$cr_pid" "$LINE"
            cr_has_load=yes
        done
        [ "$cr_has_load" = no ] || set_add LOAD_CGROUPS "$cr_dir"
    done
}

# select_uncounted -> ONLY_BASES: the rest of the last watch's load, and the processes with recent PIDs.
select_uncounted() {
    # The digits that both ends of the range share select few enough PIDs to compare them one by one.
    su_prefix=$RECENT_FROM
    [ "${#RECENT_FROM}" -eq "${#LAST_PID}" ] || su_prefix=''
    while [ -n "$su_prefix" ] && [ "${LAST_PID#"$su_prefix"}" = "$LAST_PID" ]; do su_prefix=${su_prefix%?}; done
    set_clear UNCOUNTED
    set +f
    # shellcheck disable=SC2231
    for su_base in /proc/${su_prefix:-[0-9]}*; do
        su_pid=${su_base#/proc/}
        [ "$su_pid" -gt "$RECENT_FROM" ] && [ "$su_pid" -le "$LAST_PID" ] || continue
        set_has LOAD_PIDS "$su_pid" || set_add UNCOUNTED "$su_base"
    done
    set -f
    set_list EARLIER_PIDS
    for su_pid in $WORDS; do set_has LOAD_PIDS "$su_pid" || set_add UNCOUNTED "/proc/$su_pid"; done
    set_list UNCOUNTED
    ONLY_BASES=$WORDS
}

# note_load ENTRY: count a marked process, and record its cgroup at once, because the rest of the scan may hang.
note_load() {
    pid_of "${1%:*}"
    count_process "$PID" "$P_COMM"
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

# watch_report: false if the scan was ended early.
watch_report() {
    set_clear LOAD_PIDS LOCATED_PIDS LOAD_CGROUPS MIXED_CGROUPS
    ON_MARKED=note_load COMMS=''
    move_pid_window
    set_count EARLIER_PIDS
    if [ "$SET_SIZE" -gt 0 ] && [ "$RECENT_FROM" -gt 0 ]; then
        count_recorded_load
        select_uncounted
        [ -z "$ONLY_BASES" ] || scan || return 1
        ONLY_BASES=''
    fi
    set_clear EARLIER_PIDS
    # Only a full scan may report that there is no load.
    [ -n "$COMMS" ] || scan || return 1
    # The other processes of such a cgroup may have turned out to be load too.
    set_list MIXED_CGROUPS
    for wa_entry in $WORDS; do record_if_load_only "$wa_entry"; done
    set_list LOAD_PIDS
    for wa_pid in $WORDS; do set_add EARLIER_PIDS "$wa_pid"; done
    set_count LOAD_PIDS
    wa_processes=$SET_SIZE
    set_count LOAD_CGROUPS
    printf 'watch processes=%s cgroups=%s comms=%s\n' "$wa_processes" "$SET_SIZE" "${COMMS:--}"
}
