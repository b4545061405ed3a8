# shellcheck shell=sh
# shellcheck disable=SC2154 # processes.sh comes first
# Print the kernel's view of etcd. Reads only /proc, so a hung disk cannot block it, and no process memory,
# which may be locked (cmdlines.sh reads that).
echo "unix=$(date +%s.%N </dev/null)"
# Report etcd processes that cannot be inspected, so that they are not taken as absent.
[ "$(id -u </dev/null)" = 0 ] && echo user=root
[ "$is_listing_complete" = yes ] || echo hidden=all
grep -Elsx 'etcd|k3s(-server)?' /proc/[0-9]*/comm </dev/null | while read -r file; do
    readlink "${file%comm}exe" >/dev/null 2>&1 && continue
    { read -r stat <"${file%comm}stat"; } 2>/dev/null || continue
    # A zombie has no executable.
    case ${stat##*) } in Z* | X*) ;; *) echo "hidden=${stat%% *}" ;; esac
done
echo "net=$(readlink /proc/self/ns/net 2>/dev/null)"
read -r up _ </proc/uptime && echo "uptime=$up"
grep -s '^full' /proc/pressure/io </dev/null | sed 's/^/psi=/'
# Completed I/O distinguishes a slow disk from a hung one. Devices with iostats off are reported as unknown.
grep -sv ' 0 0 0 0 0 0 0 0 0 0 0' /proc/diskstats </dev/null | sed 's/^/disk=/'
grep -Hsx 0 /sys/block/*/queue/iostats </dev/null | sed 's/^/uncounted=/'
grep -s ' FLOCK ' /proc/locks </dev/null | sed 's/^/lock=/'
grep -Es '^[0-9]+: FLOCK ' /proc/locks </dev/null | while read -r _ _ _ _ pid _; do
    { read -r name <"/proc/$pid/comm"; } 2>/dev/null && echo "holder=$pid $name"
done
grep -hs ' 0A ' /proc/net/tcp /proc/net/tcp6 </dev/null | sed 's/^/tcp=/'

# print_process KIND PID FILE
print_process() {
    { read -r stat <"/proc/$2/stat"; } 2>/dev/null || return 0
    echo "$1=$2 $3"
    echo "stat:$2=$stat"
    sed "s/^/cgroup:$2=/" "/proc/$2/cgroup" 2>/dev/null </dev/null
    echo "net:$2=$(readlink "/proc/$2/ns/net" 2>/dev/null)"
}

running "$ETCD" | while read -r pid file; do
    print_process etcd "$pid" "$file"
    shim "$pid" | while read -r parent of; do
        print_process "shim:$pid" "$parent" "$of"
    done
    grep -Hs '' /proc/"$pid"/task/[0-9]*/stat /proc/"$pid"/task/[0-9]*/wchan </dev/null |
        sed "s/^/thread:$pid=/"
    grep -Es '^(read|write)_bytes' "/proc/$pid/io" </dev/null | sed "s/^/io:$pid=/"
    # The parser picks the listeners. Matching two lists here would take busybox quadratic time.
    # shellcheck disable=SC2012
    ls -ln "/proc/$pid/fd" 2>/dev/null | sed -n -e "s|^.* -> \(socket:\[\)|owns:$pid=\1|p" \
        -e "s|^.* -> \(/.*/member/snap/db\)\( (deleted)\)\{0,1\}\$|db:$pid=\1|p" \
        -e "s|^.* -> \(/.*/server/db/state\.db\)\$|sqlite:$pid=\1|p"
    echo "stderr:$pid=$(readlink "/proc/$pid/fd/2" 2>/dev/null)"
done
running "$APISERVER" | while read -r pid file; do
    print_process apiserver "$pid" "$file"
done
echo looked=yes
