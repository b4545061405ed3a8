# shellcheck shell=sh
# Print the devices that lead to another node ($1: its address) and to its pods ($2: a pod's address),
# their features, and the counters of all qdiscs, links and cores.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
echo "boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null </dev/null)"
read -r up _ </proc/uptime && echo "uptime=$up"
grep -s '^cpu[0-9]' /proc/stat </dev/null | sed 's/^/core=/'
for name in sys_vendor product_name; do
    sed "s|^|$name=|" "/sys/class/dmi/id/$name" 2>/dev/null </dev/null
done
# Only x86 reports a hypervisor flag.
case $(grep -m 1 '^flags' /proc/cpuinfo 2>/dev/null </dev/null) in
    *' hypervisor'*) echo virtual=yes ;;
    flags*) echo virtual=no ;;
esac

# device ADDRESS: print the outgoing device for that address.
device() {
    [ -n "$1" ] || return 0
    $limit ip -o route get "$1" 2>/dev/null </dev/null | sed -n 's/.* dev \([^ ]*\).*/\1/p'
}

json() {
    echo "$1=$(tr -s ' \n' ' ')"
}

under=$(device "$1")
over=$(device "$2")
echo "underlay=$under"
echo "overlay=$over"
[ -z "$2" ] || $limit ip -o route get "$2" 2>/dev/null </dev/null | sed -n 's/.* mtu [a-z ]*\([0-9]*\).*/route_mtu=\1/p'
$limit ip -d -s -j link show 2>/dev/null </dev/null | json links
$limit tc -s -j qdisc show 2>/dev/null </dev/null | json qdiscs
{
    printf '%s\n' "$under" "$over"
    for kind in vxlan geneve ipip gre wireguard; do
        $limit ip -o link show type "$kind" 2>/dev/null </dev/null |
            sed -n 's/^[0-9]*: \([^:@]*\)[:@].*/\1/p'
    done
} | sort -u | while IFS= read -r name; do
    [ -d "/sys/class/net/${name:-.}/queues" ] || continue
    sed "s|^|speed:$name=|" "/sys/class/net/$name/speed" 2>/dev/null </dev/null
    for queue in "/sys/class/net/$name/queues"/*; do
        echo "queue:$name=${queue##*/}"
    done
    $limit ethtool --json -k "$name" 2>/dev/null </dev/null | json "features:$name"
done
echo asked=yes
