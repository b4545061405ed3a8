# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# Scans the host for marked processes, in time linear in its processes and mounts. Processes are handled in batches,
# which keeps strings and command lines short. grep reads a batch if the host can fork, and builtins do otherwise.
#
# The caller may set:
#   ON_MARKED   a function that gets each marked process ("BASE:START") as soon as it is found, with P_COMM set
#   ON_BATCH    a function that runs between batches, and ends the scan if it is false
#   ONLY_BASES  the processes to read, for a scan that is no proof

SCAN_BATCH=250

# scan -> MARKED, UNCLEAR ("BASE:START" each), HOW (grep|builtin). False if ON_BATCH ended it. Reading the environ of a
# stuck process can block, so all other marks on the host are handled first.
scan() {
    begin_scan
    scan_mounts 2>/dev/null || return 1
    for sc_step in scan_cgroups scan_environs; do
        BATCH_NUMBER=0
        while [ "$BATCH_NUMBER" -lt "$BATCH_COUNT" ]; do
            [ "$BATCH_NUMBER" -eq 0 ] || "${ON_BATCH:-:}" || return 1
            BATCH_NUMBER=$((BATCH_NUMBER + 1))
            eval "BATCH=\$BATCH_$BATCH_NUMBER CANDIDATES=\$CANDIDATES_$BATCH_NUMBER"
            "$sc_step"
            eval "CANDIDATES_$BATCH_NUMBER=\$CANDIDATES"
        done
    done
    recheck_unclear
    set_list MARKED
    MARKED=$WORDS
    set_list UNCLEAR
    UNCLEAR=$WORDS
}

begin_scan() {
    set_clear MARKED MARKED_BASES MARKED_VIEWS MARKED_BATCHES IN_SCOPE UNCLEAR CONFIRMED_CGROUPS KILLED_CGROUPS
    forget_namespaces
    read_pods
    BATCH_COUNT=0 RUN_PATTERN=$RUN HOW=grep
    [ "$RUN" != all ] || RUN_PATTERN='[a-z0-9][a-z0-9-]*'
    can_fork || HOW=builtin
    begin_batch
}

# begin_batch -> BATCH (its processes), CANDIDATES (those on which a mark would count), BATCH_VIEWS (their mount views).
# Further processes with one of those views are only listed in FOLLOWERS, until the batch ends.
begin_batch() {
    BATCH='' CANDIDATES='' FOLLOWERS='' BATCH_VIEWS=' ' BATCH_SIZE=0 BATCH_NUMBER=$((BATCH_COUNT + 1))
    begin_selection
}

# next_batch: false if ON_BATCH ended the scan.
next_batch() {
    end_batch
    "${ON_BATCH:-:}"
}

# scan_mounts: divide the processes into batches, and look for the mount mark.
scan_mounts() {
    set +f
    # shellcheck disable=SC2086
    set -- ${ONLY_BASES:-/proc/[0-9]*}
    set -f
    for sm_base in "$@"; do
        [ $((BATCH_SIZE += 1)) -le "$SCAN_BATCH" ] || next_batch || return 1
        read_mount_view "$sm_base"
        case $BATCH_VIEWS in
        *" $VIEW "*) FOLLOWERS="$FOLLOWERS $sm_base" ;;
        *) add_to_batch "$sm_base" || add_threads "$sm_base" || return 1 ;;
        esac
    done
    end_batch
}

# add_threads BASE: a process whose main thread exited looks like a zombie while its other threads keep writing.
add_threads() {
    set +f
    for ad_task in "$1"/task/[0-9]*; do
        set -f
        [ "${ad_task##*/}" != "${1##*/}" ] && [ -e "$ad_task" ] || continue
        [ $((BATCH_SIZE += 1)) -le "$SCAN_BATCH" ] || next_batch || return 1
        read_mount_view "$ad_task"
        add_to_batch "$ad_task"
    done
    return 0
}

# add_to_batch BASE, with its VIEW: false if it is a candidate whose mounts are unreadable. A host process that has just
# exited passes for a candidate, and so do its followers. Each match is therefore checked with has_own_ns again.
add_to_batch() {
    BATCH="$BATCH $1"
    [ "$1" != /proc/1 ] && has_own_ns "$1" || return 0
    CANDIDATES="$CANDIDATES $1"
    select_mount_table "$1"
    [ -n "$VIEW" ] && BATCH_VIEWS="$BATCH_VIEWS$VIEW "
}

begin_selection() {
    SELECTED='' SAMPLES='' DEFERRED='' ARE_VIEWS_UNMARKED=yes
    set_clear SAMPLED_VIEWS
}

# select_mount_table BASE, with its VIEW -> SELECTED: every process of a marked view, none of an unmarked one, and one
# of each new view. Those last ones are also the SAMPLES ("BASE=VIEW" each), and the rest of their views are DEFERRED.
select_mount_table() {
    if [ -z "$VIEW" ]; then
        add_unclear "$1"
    elif set_has UNMARKED_VIEWS "$VIEW"; then
        return 0
    elif set_has MARKED_VIEWS "$VIEW"; then
        SELECTED="$SELECTED $1" ARE_VIEWS_UNMARKED=no
    elif set_add SAMPLED_VIEWS "$VIEW"; then
        SELECTED="$SELECTED $1" SAMPLES="$SAMPLES $1=$VIEW"
    else
        DEFERRED="$DEFERRED $1"
    fi
}

# end_batch: look for the mount mark in this batch, and store the batch.
end_batch() {
    BATCH=$BATCH$FOLLOWERS CANDIDATES=$CANDIDATES$FOLLOWERS DEFERRED=$DEFERRED$FOLLOWERS
    while :; do
        check_mount_tables "$SELECTED"
        classify_views
        [ "$ARE_VIEWS_UNMARKED" = no ] && [ -n "$DEFERRED" ] || break
        eb_bases=$DEFERRED
        begin_selection
        for eb_base in $eb_bases; do
            read_mount_view "$eb_base"
            select_mount_table "$eb_base"
        done
    done
    BATCH_COUNT=$BATCH_NUMBER
    eval "BATCH_$BATCH_NUMBER=\$BATCH CANDIDATES_$BATCH_NUMBER=\$CANDIDATES"
    begin_batch
}

# classify_views: a sample that has exited meanwhile proves nothing, because its table may not have been read.
classify_views() {
    for cv_entry in $SAMPLES; do
        cv_base=${cv_entry%%=*} cv_view=${cv_entry#*=}
        if set_has MARKED_BASES "$cv_base"; then
            set_add MARKED_VIEWS "$cv_view"
        elif read_mount_view "$cv_base" && [ "$VIEW" = "$cv_view" ]; then
            set_add UNMARKED_VIEWS "$cv_view"
            continue
        fi
        ARE_VIEWS_UNMARKED=no
    done
}

# check_mount_tables BASES: add those with the mount mark to MARKED.
check_mount_tables() {
    # shellcheck disable=SC2088
    if ! grep_processes "$1" mountinfo -H "~empty-dir/stressor-${RUN_PATTERN}[/ ]"; then
        for ct_base in $1; do mountinfo_marked "$ct_base" && has_own_ns "$ct_base" && add_marked "$ct_base"; done
        return 0
    fi
    IFS=$NEWLINE
    for ct_hit in $HITS; do
        IFS=$BLANKS
        # shellcheck disable=SC2086
        set -- $ct_hit
        ct_base=${1%/mountinfo:*}
        mount_mark "$@" && has_own_ns "$ct_base" && add_marked "$ct_base"
    done
    IFS=$BLANKS
}

# scan_cgroups: look for the run's scopes and stored pods in BATCH. Extends CANDIDATES.
scan_cgroups() {
    sg_patterns='/stressor-[^/]*\.scope'
    for sg_uid in $PODS; do sg_patterns=$sg_patterns$NEWLINE${sg_uid##*-}; done
    grep_processes "$BATCH" cgroup -l "$sg_patterns" || HITS=$BATCH
    for sg_hit in $HITS; do
        cgroup_marked "${sg_hit%/cgroup}"
        case $? in
        0) add_marked "${sg_hit%/cgroup}" ;;
        3) set_add IN_SCOPE "${sg_hit%/cgroup}" && CANDIDATES="$CANDIDATES ${sg_hit%/cgroup}" ;;
        esac
    done
}

# scan_environs: look for the environment mark in CANDIDATES.
scan_environs() {
    # Load that is stuck on a disk is the most likely to block, and is already known by another mark.
    if set_has MARKED_BATCHES "$BATCH_NUMBER"; then
        se_bases=$CANDIDATES CANDIDATES=''
        for se_base in $se_bases; do set_has MARKED_BASES "$se_base" || CANDIDATES="$CANDIDATES $se_base"; done
    fi
    if grep_processes "$CANDIDATES" environ -zlx "STRESSOR_RUN=$RUN_PATTERN"; then
        for se_hit in $HITS; do is_candidate "${se_hit%/environ}" && add_marked "${se_hit%/environ}"; done
        return 0
    fi
    for se_base in $CANDIDATES; do check_environ "$se_base"; done
}

# is_candidate BASE: true if the environment mark counts for it.
is_candidate() {
    has_own_ns "$1" || set_has IN_SCOPE "$1"
}

# check_environ BASE: classify it with builtins. False if its environ is unreadable or empty.
check_environ() {
    environ_marked "$1"
    case $? in
    0) is_candidate "$1" && add_marked "$1" ;;
    2) return 1 ;;
    3) is_candidate "$1" && add_unclear "$1" ;;
    esac
    return 0
}

# grep_processes BASES FILE OPTIONS PATTERN -> HITS: grep FILE of each process. False if the caller must use builtins.
# The exit code is useless, because a vanished process also gives 2. Instead a canary file that must match comes last.
grep_processes() {
    HITS='' gp_canary=$DIR/canary/$2
    [ -n "$1" ] || return 0
    [ "$HOW" = grep ] || return 1
    # shellcheck disable=SC2046,SC2059,SC2086
    HITS=$(exec grep "$3" -e "$4" -- $(printf "%s/$2 " $1) "$gp_canary" </dev/null 2>/dev/null)
    case $HITS in *"$gp_canary"*) ;; *) HOW=builtin && return 1 ;; esac
    HITS=${HITS%"$gp_canary"*}
}

# add_marked BASE: add it to MARKED with its start time, unless it is already listed or gone.
add_marked() {
    set_add MARKED_BASES "$1" && is_alive "$1" || return 0
    am_entry=$1:$P_START
    set_add MARKED "$am_entry"
    set_add MARKED_BATCHES "$BATCH_NUMBER"
    add_rep "$1"
    "${ON_MARKED:-:}" "$am_entry"
    return 0
}

add_unclear() {
    is_alive "$1" && set_add UNCLEAR "$1:$P_START"
}

# recheck_unclear: marks are briefly unreadable during exec or exit. A process stays UNCLEAR if neither mark can be read
# a moment later, unless it started before the run was armed.
recheck_unclear() {
    set_list UNCLEAR
    set_clear UNCLEAR
    ru_has_paused=no
    for ru_entry in $WORDS; do
        ru_base=${ru_entry%:*} ru_start=${ru_entry##*:}
        is_same_process "$ru_base" "$ru_start" || continue
        [ "$ru_has_paused" = yes ] || pause 0.03
        ru_has_paused=yes
        mountinfo_marked "$ru_base"
        ru_mounts=$?
        if [ "$ru_mounts" -eq 0 ]; then
            add_marked "$ru_base"
        elif ! check_environ "$ru_base" && [ "$ru_mounts" -eq 2 ] && [ "$ru_start" -ge "$ARMED" ]; then
            add_unclear "$ru_base"
        fi
    done
}

# create_canary: create the files that every scan must match.
create_canary() {
    ca_id=$RUN
    [ "$RUN" = all ] && ca_id=canary
    [ -d "$DIR/canary" ] || mkdir -p "$DIR/canary" || return 1
    printf 'A=1\000STRESSOR_RUN=%s\000B=2\000' "$ca_id" >"$DIR/canary/environ" &&
        printf '1 1 0:1 /x~empty-dir/stressor-%s /x rw - x x rw\n' "$ca_id" >"$DIR/canary/mountinfo" &&
        printf '0::/x/stressor-%s.scope\n' "$ca_id" >"$DIR/canary/cgroup"
}
