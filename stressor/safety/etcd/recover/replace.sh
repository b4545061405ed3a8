# shellcheck shell=sh
# shellcheck disable=SC2154 # shares variables and functions with recover.sh; the combined script is checked too
# Replace one member while the others hold the quorum. Inserted into recover.sh by `load_recovery_script`.
#
# etcd reads --initial-cluster and --initial-cluster-state only when it has no data. With the flags of the cluster's
# first start it would silently form a second cluster. So the data is moved only after the join configuration is
# verified and on disk.

# read_args KIND SOURCE KEEP DATA FORMER NAME URLS CLUSTER: the arguments that most steps share.
# KIND `unit`: SOURCE is the unit, and KEEP.conf and KEEP.env are our drop-in files.
# KIND `pod`: SOURCE is the manifest, and KEEP is a directory for copies.
read_args() {
    how=$1 config_source=$2 keep=$3 data=${4%/} former=$5 name=$6 urls=$7 cluster=$8
    case $how in unit | pod) ;; *) reply refused "unknown start method: $how" ;; esac
    [ -d "$data" ] || reply refused "no such directory: $data"
}

print_timestamp() { date -u +%Y%m%dT%H%M%SZ; }

# print_unit_config: the unit's command line and environment, one word per line.
print_unit_config() {
    {
        systemctl show -p ExecStart "$config_source"
        systemctl show -p Environment "$config_source"
        systemctl show -p EnvironmentFiles "$config_source" | while IFS= read -r sa_line; do
            sa_line=${sa_line#EnvironmentFiles=}
            cat -- "${sa_line% (ignore_errors=*}"
        done
    } 2>/dev/null | sed '/^[[:space:]]*[#;]/d; s/^Environment=//' | tr -d "\"'" | tr ' ' '\n'
}

# has_config WORD: true if CONFIG contains this line.
has_config() { printf '%s\n' "$CONFIG" | grep -Fxq -- "$1"; }

# verify_config: refuse unless the unit or manifest starts this member and its initial cluster can be overridden.
verify_config() {
    fi_flags='(^|[ =])--?(config-file|wal-dir|discovery|force-new-cluster'
    if [ "$how" = pod ]; then
        CONFIG=$(sed 's/^[[:space:]]*//' "$config_source" 2>/dev/null)
        { has_config "- etcd" && has_config "- --name=$name" && has_config "- --initial-advertise-peer-urls=$urls" &&
            has_config "- --data-dir=$data" && has_config "path: $data"; } ||
            reply refused "$config_source does not start member $name of $urls in $data"
        print_join_manifest >/dev/null || reply refused "$config_source is not in kubeadm's format"
        fi_never="$fi_flags)|ETCD_"
    else
        CONFIG=$(print_unit_config)
        { has_config "ETCD_NAME=$name" && has_config "ETCD_INITIAL_ADVERTISE_PEER_URLS=$urls" &&
            { has_config "ETCD_DATA_DIR=$data" || has_config "ETCD_DATA_DIR=$data/"; }; } ||
            reply refused "the environment of $config_source does not name member $name of $urls in $data"
        # A wrapper script or container client may pass etcd arguments that systemd does not show.
        fi_program=$(printf '%s\n' "$CONFIG" | sed -n 's/^path=//p')
        case ${fi_program##*/}:$(head -c 4 "$fi_program" 2>/dev/null | tail -c 3) in
            etcd:ELF) ;;
            *) reply refused "$config_source starts $fi_program, which is not the etcd binary and may change its flags" ;;
        esac
        fi_never="$fi_flags|initial-cluster)|^ETCD_(CONFIG_FILE|WAL_DIR|DISCOVERY|FORCE_NEW_CLUSTER)[A-Z_]*=."
    fi
    fi_found=$(printf '%s\n' "$CONFIG" | grep -E -m 1 -e "$fi_never")
    [ -z "$fi_found" ] || reply refused "$config_source sets $fi_found: join the member manually"
}

# print_join_manifest: print the manifest with the join flags. False if it is not in kubeadm's format.
print_join_manifest() {
    jo_count=0
    while IFS= read -r jo_line || [ -n "$jo_line" ]; do
        case ${jo_line#"${jo_line%%[! ]*}"} in
            '- --initial-cluster='*)
                jo_count=$((jo_count + 1))
                printf '%s- --initial-cluster=%s\n' "${jo_line%%-*}" "$cluster"
                printf '%s- --initial-cluster-state=existing\n' "${jo_line%%-*}"
                ;;
            '- --initial-cluster-state='*) ;;
            '- --initial-cluster-token='*) printf '%s\n' "$jo_line" ;;
            *initial-cluster*) return 1 ;;
            *) printf '%s\n' "$jo_line" ;;
        esac
    done <"$config_source"
    [ "$jo_count" -eq 1 ]
}

# print_join_environment: print the join variables. systemd reads them last, so they override the unit's.
print_join_environment() {
    printf 'ETCD_INITIAL_CLUSTER=%s\nETCD_INITIAL_CLUSTER_STATE=existing\n' "$cluster"
}

# will_join: true if the next start of this etcd joins the existing cluster.
will_join() {
    if [ "$how" = pod ]; then
        print_join_manifest >/dev/null && print_join_manifest | cmp -s - "$config_source"
        return
    fi
    print_join_environment | cmp -s - "$keep.env" || return 1
    # The file is mandatory: without it the unit does not start.
    [ "$(systemctl show -p EnvironmentFiles "$config_source" 2>/dev/null | tail -n 1)" = \
        "EnvironmentFiles=$keep.env (ignore_errors=no)" ]
}

# add_drop_in: write it to /etc, not /run, because it must survive a reboot.
add_drop_in() {
    { mkdir -p "${keep%/*}" && print_join_environment >"$keep.new" && mv -f "$keep.new" "$keep.env" &&
        printf '[Service]\nEnvironmentFile=%s\n' "$keep.env" >"$keep.new" && mv -f "$keep.new" "$keep.conf"; } ||
        reply failed "cannot write $keep.conf"
    systemctl daemon-reload >/dev/null 2>&1 9>&-
}

# remove_drop_in: restore the unit's original configuration.
remove_drop_in() {
    [ -e "$keep.conf" ] || return 0
    mv -f "$keep.conf" "$keep.conf.done" || reply failed "$keep.conf cannot be moved"
    systemctl daemon-reload >/dev/null 2>&1 9>&-
}

# Before anything is stopped, verify that the member can be configured to join, and write a marker file that identifies
# it to a later recovery. The join flags have no effect while there is data.
do_prepare() {
    renew_lease
    read_args "$@"
    verify_config
    if [ "$how" = unit ]; then
        add_drop_in
        will_join || { remove_drop_in; reply refused "systemd does not read $keep.env last"; }
    else
        { mkdir -p "$keep" && cp -p -- "$config_source" "$keep/${config_source##*/}.$(print_timestamp)"; } ||
            reply failed "cannot copy $config_source to $keep"
    fi
    pr_note=$data/stressor-replace
    { echo "$former $name $urls" >"$pr_note.new" && mv -f "$pr_note.new" "$pr_note"; } ||
        reply failed "cannot write to $data"
    reply "done" prepared
}

# is_locked FILE: true if a process holds the lock on the db, or if that cannot be tested.
is_locked() { [ -e "$1" ] && ! flock -n "$1" true 2>/dev/null 9>&-; }

# wait_for_unlock SECONDS DB: wait for the damaged etcd to crash again. One that keeps running must not be replaced.
wait_for_unlock() {
    read_clock
    ed_end=$((NOW + $1 * 100))
    while is_locked "$2"; do
        read_clock
        [ "$NOW" -lt "$ed_end" ] || reply refused "$2 is still locked: etcd is running"
        pause
    done
}

# UNIT DB SECONDS
do_halt() {
    require_numbers "$3"
    renew_lease
    # It may have been repaired since the diagnosis. If the unit is etcd itself, stopping the unit would stop it.
    wait_for_unlock "$3" "$2"
    require_not_delayed
    timeout 100 systemctl stop "$1" >/dev/null 2>&1
    ha_now=$(systemctl is-active "$1" 2>/dev/null)
    case $ha_now in inactive | failed) ;; *) reply failed "the unit is ${ha_now:-in an unknown state}" ;; esac
    wait_for_unlock "$3" "$2"
    # Renew the timer: the next steps may take as long again.
    arm_timer "$SPAN" "$UNIT"
    reply "done" halted
}

# sync_file_system PATH: sync its file system. A child in disk wait cannot be killed, so it is left behind.
sync_file_system() {
    sync -f "$1" >/dev/null 2>&1 9>&- &
    sy_child=$!
    read_clock
    sy_end=$((NOW + 2000))
    while read_stat "$sy_child" && [ "$P_STATE" != Z ]; do
        read_clock
        [ "$NOW" -lt "$sy_end" ] || return 1
        pause
    done
    wait "$sy_child"
}

do_aside() {
    renew_lease
    read_args "$@"
    ! is_locked "$data/member/snap/db" || reply refused "a process holds the lock on its db"
    if [ "$how" = pod ]; then
        { print_join_manifest >"$keep/new" && mv -f "$keep/new" "$config_source"; } ||
            reply failed "cannot write $config_source"
    fi
    will_join || reply refused "the join configuration is not in effect: etcd could form a new cluster"
    # After a power loss, the host must not come back with neither data nor the join configuration.
    as_config=$keep.env
    [ "$how" = unit ] || as_config=$config_source
    sync_file_system "$as_config" || reply failed "cannot sync the join configuration to disk"
    as_where=before
    if [ -e "$data/member" ]; then
        as_where=$data/member.stressor-$(print_timestamp)
        [ ! -e "$as_where" ] || reply failed "$as_where already exists"
        mv -- "$data/member" "$as_where" || reply failed "its data cannot be moved"
    fi
    # Nor may it come back with the old data once there is a new member.
    sync_file_system "$data" || reply failed "cannot sync the data move to disk"
    reply "done" "aside, $as_where"
}

# KIND SOURCE KEEP DATA: the member has data now and ignores the join flags, so restore the unit.
do_finish() {
    require_no_other_lease
    read_args "$@" '' '' '' ''
    # shellcheck disable=SC2010 # no name is taken from it
    ls "$data/member/wal" 2>/dev/null | grep -q '\.wal$' ||
        reply refused "there is no WAL file: the member has not joined"
    [ "$how" = pod ] || remove_drop_in
    [ ! -e "$data/stressor-replace" ] || mv -f "$data/stressor-replace" "$data/stressor-replaced" ||
        reply failed "cannot rename the marker file in $data"
    reply "done" finished
}

# read_error -> WHY: etcd's error message, on one line.
read_error() {
    WHY=${ANSWER#*\"message\":\"}
    WHY=$(printf '%s' "${WHY%%\"*}" | tr -cd '[:print:]' | cut -c 1-120)
    WHY=${WHY:-no answer}
}

# list_members AT CA CERT KEY -> ROWS: all members, one per line. The linearizable read first proves that the quorum
# holds.
list_members() {
    call_gateway 5 "$@" /v3/kv/range '{"key":"AA==","limit":"1","keys_only":true}' ||
        { read_error; reply failed "no quorum: $WHY"; }
    call_gateway 5 "$@" /v3/cluster/member/list '{}' || { read_error; reply failed "cannot list the members: $WHY"; }
    ROWS=$(printf '%s\n' "$ANSWER" | tr '{' '\n' | grep '"ID":"')
    [ -n "$ROWS" ] || reply failed "the member list is empty"
}

# select_members TEXT -> ROW: the member list entries that contain TEXT.
select_members() { ROW=$(printf '%s\n' "$ROWS" | grep -F -e "$1"); }

# change_membership PATH BODY AT CA CERT KEY: change the membership. etcd rejects that for 5 s after a peer connects
# (HealthInterval). If a response is lost, the retry shows that the change was applied.
change_membership() {
    ch_path=$1 ch_body=$2
    shift 2
    read_clock
    ch_end=$((NOW + 1500))
    until call_gateway 5 "$@" "$ch_path" "$ch_body"; do
        case $ANSWER in *'member not found'* | *'already exists'*) return 0 ;; esac
        read_clock
        [ "$NOW" -lt "$ch_end" ] || { read_error; return 1; }
        sleep 1
    done
}

# AT CA CERT KEY FORMER COUNT URL: runs on another member, after the damaged one has stopped.
do_remove() {
    require_numbers "$5" "$6"
    require_no_other_lease
    re_former=$5 re_count=$6 re_url=$7
    list_members "$1" "$2" "$3" "$4"
    if ! select_members "\"ID\":\"$re_former\""; then
        ! select_members "\"$re_url\"" || reply refused "a new member already uses its peer URL"
        reply "done" "removed before"
    fi
    case $ROW in *"\"$re_url\""*) ;; *) reply refused "member $re_former does not have the peer URL $re_url" ;; esac
    [ "$(printf '%s\n' "$ROWS" | wc -l)" -eq "$re_count" ] ||
        reply refused "the member list has changed since the diagnosis"
    require_not_delayed
    change_membership /v3/cluster/member/remove "{\"ID\":\"$re_former\"}" "$1" "$2" "$3" "$4" ||
        reply failed "not removed: $WHY"
    reply "done" "removed member $re_former"
}

# AT CA CERT KEY FORMER URL...: add the member as a learner, so that it does not count for the quorum.
do_add() {
    require_numbers "$5"
    require_no_other_lease
    ad_at=$1 ad_ca=$2 ad_cert=$3 ad_key=$4 ad_former=$5
    shift 5
    list_members "$ad_at" "$ad_ca" "$ad_cert" "$ad_key"
    ! select_members "\"ID\":\"$ad_former\"" || reply refused "member $ad_former is still in the member list"
    ! select_members "\"$1\"" || reply "done" "added before"
    ad_urls=$(printf ',"%s"' "$@")
    require_not_delayed
    change_membership /v3/cluster/member/add "{\"peerURLs\":[${ad_urls#,}],\"isLearner\":true}" \
        "$ad_at" "$ad_ca" "$ad_cert" "$ad_key" || reply failed "not added: $WHY"
    reply "done" "added at $1"
}

# AT CA CERT KEY URL: promote the learner. etcd refuses until it has caught up.
do_promote() {
    pr_url=$5
    list_members "$1" "$2" "$3" "$4"
    select_members "\"$pr_url\"" || reply refused "no member has the peer URL $pr_url"
    case $ROW in *'"isLearner":true'*) ;; *) reply "done" votes ;; esac
    pr_id=${ROW#*\"ID\":\"}
    call_gateway 5 "$1" "$2" "$3" "$4" /v3/cluster/member/promote "{\"ID\":\"${pr_id%%\"*}\"}" ||
        { read_error; reply failed "not promoted yet: $WHY"; }
    reply "done" votes
}
