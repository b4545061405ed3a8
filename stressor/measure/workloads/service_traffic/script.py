"""The shell script of a traffic pod. It is constant: all values arrive as arguments.

Each check runs in its own loop and prints one line of totals at the end, so the output does not grow with time. Times
are hundredths of a second of /proc/uptime, so the nodes' clocks need not agree. The files are in memory, because the
pod's volume may share a disk with etcd.

Pods start and end at different times. Errors before a check's first success are forgotten if that comes within the
grace period. Each pod serves the time that it has left, and its clients stop before then.

After a failed request, a small one goes straight to the pod. If that fails too, the cause is the pod network, and not
the Service or the packets' size. A large request has large headers, so that it tests both directions.
A request is due each second. Those that a check misses between two failures count as failed too.

A lookup's process is a zombie until awk closes its pipe, so the kernel still tells how long it waited for a CPU.
That time is not DNS's. Five loops share the lookups. The lookups that a loop misses while it waits count only if those
before and after them ended alike, as in an outage. `${$}` is `$$`, which the kubelet would turn into `$`.
"""

TRAFFIC_SCRIPT = r"""set -euf
seconds=$1 grace_s=$2 slow_ms=$3 port=$4 service_name=$5 service=$6 backend=${7:-127.0.0.1} neighbours=$8
folder=$(busybox mktemp -d /dev/shm/stressor.XXXXXX)
busybox mkfifo "$folder/silence"
exec 3<>"$folder/silence"
padding=$(printf '%04000d' 0)
printf '%032768d' 0 >"$folder/large"

read_clock() {
    read -r uptime _ </proc/uptime
    now=$((${uptime%.*} * 100 + 1${uptime#*.} - 100))
}

sleep_until() {
    read_clock
    pause=$(($1 - now))
    [ "$pause" -le 0 ] || read -r -t "$((pause / 100)).$((pause / 10 % 10))$((pause % 10))" _ <&3 || true
    read_clock
}

fetch() {
    case $1 in *:*) host=[$1] ;; *) host=$1 ;; esac
    url=http://$host:$port/$2
    shift 2
    # The wget of Debian 12 crashes with -T, and the timeout of busybox leaves orphans that nothing reaps.
    /usr/bin/timeout --foreground 2 busybox wget -q -Y off -O - "$@" "$url" 2>/dev/null
}

call_service() {
    fetch "$service" left >/dev/null
}

fetch_large() {
    fetch "$pod" large --header "A: $padding" --header "B: $padding" --header "C: $padding" >/dev/null
}

read_pod_end() {
    left=$(fetch "$pod" left) || return 1
    left=${left%% *}
    case $left in '' | *[!0-9]*) return 1 ;; esac
    pod_end=$((now + left - 500))
    [ "$pod_end" -ge "$until" ] || until=$pod_end
}

check_pod() {
    check=$1 request=$2 pod=$3 until=$end pod_end= has_passed= failed_at= count=0 failed=0 unreachable=0
    while [ "$now" -lt "$until" ]; do
        next=$((now + 100)) weight=$(((now - ${failed_at:-$now}) / 100)) failed_at=$now
        [ "$weight" -gt 0 ] || weight=1
        if [ -z "$pod_end" ] && ! read_pod_end; then
            unreachable=$((unreachable + weight))
        elif [ "$now" -ge "$until" ]; then
            break
        elif $request; then
            [ -n "$has_passed" ] || [ "$now" -gt "$grace_end" ] || count=0 failed=0 unreachable=0
            has_passed=yes failed_at= weight=1
        elif fetch "$pod" left >/dev/null; then
            failed=$((failed + weight))
        else
            unreachable=$((unreachable + weight))
        fi
        count=$((count + weight))
        sleep_until "$next"
    done
    printf '{"check":"%s","sent":%d,"failed":%d,"unreachable":%d}\n' "$check" "$count" "$failed" "$unreachable"
}

print_ticks() {
    due=$((start + $1))
    while [ "$due" -lt "$end" ]; do
        sleep_until "$due"
        echo "$due"
        due=$((due + 50))
    done
}

look_up_names() {
    busybox awk -v grace_end="$grace_end" -v slow_ms="$slow_ms" -v address="$service" '
    function read_field(file, number,    line, fields) {
        getline line <file
        close(file)
        split(line, fields, " ")
        return fields[number] + 0
    }
    function look_up(    command, pid, line, words, took_ms, is_found, waited_ms) {
        command = "echo ${$}; exec busybox nslookup -debug -retry=1 -timeout=5 -type=$record \"$name\" 2>&1"
        if ((command | getline pid) <= 0) exit 1
        while ((command | getline line) > 0) {
            split(line, words, " ")
            if (words[1] == "Query" && words[3] == "completed") took_ms = words[5] + 0
            if (words[1] == "Address:" && words[2] == address) is_found = 1
        }
        waited_ms = read_field("/proc/" pid "/schedstat", 2) / 1000000
        close(command)
        if (!is_found) return waited_ms > 2500 ? "starved" : "failed"
        if (took_ms - waited_ms > slow_ms) return "slow"
        return waited_ms > slow_ms ? "starved" : "fast"
    }
    read_field("/proc/uptime", 1) * 100 > $1 + 50 { missed++; next }
    {
        outcome = look_up()
        if (outcome != "failed" && !has_passed++ && $1 <= grace_end) counts["failed"] = 0
        counts[outcome] += 1 + (outcome == previous && outcome != "fast" ? missed : 0)
        previous = outcome
        missed = 0
    }
    END {
        sent = counts["fast"] + counts["slow"] + counts["failed"]
        format = "{\"check\":\"dns\",\"sent\":%d,\"failed\":%d,\"slow\":%d,\"starved\":%d}\n"
        printf format, sent, counts["failed"], counts["slow"], counts["starved"]
    }'
}

# The kubelet puts NAMESPACE.svc.CLUSTER_DOMAIN first in the search path.
domain=$(busybox awk '$1 == "search" { print "." $2; exit }' /etc/resolv.conf)
export name=$service_name$domain record=a
case $service in *:*) record=aaaa ;; esac

started_unix_s=$(busybox date +%s)
read_clock
start=$now end=$((now + seconds * 100)) grace_end=$((now + grace_s * 100)) checks=
busybox httpd -f -p "$port" -h "$folder" &
server=$!
trap 'kill "$server"; busybox rm -r "$folder"' EXIT
for offset in 0 10 20 30 40; do
    print_ticks "$offset" | look_up_names &
    checks="$checks $!"
done
check_pod service call_service "$backend" &
checks="$checks $!"
for neighbour in $neighbours; do
    check_pod "pod_${neighbour%%=*}" fetch_large "${neighbour#*=}" &
    checks="$checks $!"
done
while [ "$now" -lt "$end" ]; do
    # The width is constant and the file is never truncated, so that a client always reads a whole number.
    printf '%-12d' "$((end - now))" 1<>"$folder/left"
    sleep_until "$((now + 100))"
done
for check in $checks; do wait "$check"; done
kill -0 "$server"
printf '{"check":"pod","started_unix_s":%d}\n' "$started_unix_s"
"""
