# shellcheck shell=sh
# Report the kernel's PSI build options, its boot argument, and the result of reading the pressure files. Only a read is
# conclusive: some kernels list the files but return EOPNOTSUPP (prometheus/node_exporter#1961).
kernel=$(uname -r)
echo "kernel=$kernel"
for file in /proc/config.gz "/boot/config-$kernel" "/lib/modules/$kernel/config"; do
    found=$({ case $file in *.gz) zcat "$file" ;; *) cat "$file" ;; esac; } 2>/dev/null |
        grep -E 'CONFIG_PSI(_DEFAULT_DISABLED)?[ =]')
    [ -n "$found" ] || continue
    echo "$found" | while IFS= read -r line; do echo "config=$line"; done
    break
done
set -f
words=$(cat /proc/cmdline 2>/dev/null) && echo cmdline=read
for word in $words; do
    case $word in psi=*) echo "boot=${word#psi=}" ;; esac
done
for what in cpu io memory; do
    cat "/proc/pressure/$what" 2>&1 </dev/null | while IFS= read -r line; do
        echo "$what=$line"
    done
done
grep -F ' /sys/fs/cgroup ' /proc/self/mounts </dev/null | while read -r _ at type _; do
    [ "$at" = /sys/fs/cgroup ] && echo "cgroup=$type"
done
