# shellcheck shell=sh
# Print the kubelet's command line and configuration files, and the relevant kernel settings.
# From k3s' configuration, print only kubelet-arg: the rest contains its token.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
# With hidepid, pid 1 is invisible, and finding no kubelet proves nothing.
[ -r /proc/1/comm ] && echo looked=yes
grep -Es '^(ID|OPENSHIFT_VERSION)=' /etc/os-release </dev/null | sed 's/^/os=/'
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
    kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    # Do not use `read`: a shell that reads byte by byte gets only the first byte from the kernel.
    sed "s|^|sysctl=$name |" "/proc/sys/$name" 2>/dev/null </dev/null
done
# A kernel without swap has no such file.
if [ -e /proc/swaps ]; then sed 's/^/swap=/' /proc/swaps 2>/dev/null </dev/null; else echo swap=none; fi

# Prefix each line with its file name, which preserves YAML indentation. Print nothing after a timeout.
file() {
    content=$($limit grep -Hsm 2000 '' "$1" </dev/null) && printf '%s\n' "$content" | sed 's/^/text=/'
}

folder() {
    content=$($limit find "$1" -name '*.conf' -exec grep -Hsm 2000 '' '{}' + 2>/dev/null </dev/null) &&
        echo "folder=$1" && printf '%s\n' "$content" | sed 's/^/text=/'
}

# k3s embeds its kubelet, which has no command line. $1: k3s' configuration directory.
embedded() {
    for path in "$1/config.yaml" "$1"/config.yaml.d/*.yaml; do
        [ -r "$path" ] || continue
        echo args=
        sed -n '/^[^ #-]/h;x;/^["]\{0,1\}kubelet-arg/{x;p;x;};x' "$path" </dev/null | sed 's/^/args=|/'
    done
    grep -ls -e '--kubelet-arg' /etc/systemd/system/k3s*.service </dev/null | sed 's/^/unread=/'
    folder /var/lib/rancher/k3s/agent/etc/kubelet.conf.d
}

grep -Elsx 'kubelet|hyperkube|k3s(-server|-agent)?' /proc/[0-9]*/comm </dev/null |
    while read -r path; do
        process=${path%/comm}
        # A kubelet in a nested pid namespace belongs to a node in a container.
        grep -Eqs '^NSpid:[[:space:]]+[0-9]+$' "$process/status" </dev/null || continue
        name=$(cat "$path" 2>/dev/null </dev/null)
        exe=$(readlink "$process/exe" 2>/dev/null)
        echo "process=${process#/proc/} $name ${exe% (deleted)}"
        words=$($limit tr '\000\n' '\n ' 2>/dev/null <"$process/cmdline")
        printf '%s\n' "$words" | sed "s|^|word:${process#/proc/}=|"
        last=''
        printf '%s\n' "$words" | while IFS= read -r word; do
            case $last in --config) file "$word" ;; --config-dir) folder "$word" ;; esac
            case $word in
                --config=*) file "${word#*=}" ;;
                --config-dir=*) folder "${word#*=}" ;;
            esac
            last=$word
        done
        case $name in k3s*) embedded /etc/rancher/k3s ;; esac
    done
