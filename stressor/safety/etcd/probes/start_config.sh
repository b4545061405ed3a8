# shellcheck shell=sh
# Search the files that start etcd for a flag that resets its membership. They can hold the cluster's token, so only
# the name of the flag and of the file leave the host.

# report_unread SOURCE STATUS: report a source that a command could not read, and whether `timeout` ended it.
report_unread() {
    echo "unread=$1"
    case $2 in 124 | 137) echo "timed-out=$1" ;; esac
}

# search_text SOURCE TEXT: print FLAG=SOURCE for each flag that TEXT turns on.
search_text() {
    case $2 in *new-cluster* | *NEW_CLUSTER* | *cluster-reset* | *CLUSTER_RESET*) ;; *) return 0 ;; esac
    # Arguments, variables, YAML and JSON all become lower-case words. Then the flags that are off are dropped.
    # shellcheck disable=SC1003 # the backslash is a character to delete
    words=$(
        printf '%s\n end-of-text \n' "$2" | sed -E -e 's/(^|[[:space:]])#.*//' -e '/^[[:space:]]*;/d' |
            tr -d "\"'"'\\' | tr 'A-Z_' 'a-z-' | tr -s ':,;{}][[:space:]' ' ' |
            sed -E 's/(new-cluster|cluster-reset)(=|(=| | value )(false|f|0|no|off)) / /g'
    )
    # Without the last word, a command of the pipeline has failed, and an absent flag would prove nothing.
    case $words in *end-of-text*) ;; *) echo "unread=$1" ;; esac
    for flag in force-new-cluster cluster-reset; do
        case $words in *"$flag "* | *"$flag="*) echo "$flag=$1" ;; esac
    done
}

# read_file PATH: leave the content of a file in $text, which is empty if the file does not exist.
read_file() {
    text=''
    [ -f "$1" ] || return 0
    text=$($limit cat -- "$1" 2>/dev/null </dev/null) || report_unread "$1" "$?"
}

# search_file PATH: search a file, if it exists. Leaves its content in $text.
search_file() {
    read_file "$1"
    search_text "$1" "$text"
}

# search_config_files TEXT: search the files that TEXT names with --config-file or ETCD_CONFIG_FILE.
search_config_files() {
    case $1 in *config-file* | *CONFIG_FILE*) ;; *) return 0 ;; esac
    printf '%s\n' "$1" | tr -d "\"'" | tr -s '[:space:]' ' ' |
        grep -Eo '(config-file|CONFIG_FILE)(=| | - | value: )/[^] ,;]+' | while read -r setting; do
        search_file "/${setting#*/}"
    done
}

search_start_file() {
    search_file "$1"
    search_config_files "$text"
}

# search_scripts COMMAND: search the scripts among the words of an ExecStart. Other files are left out, because etcd's
# binary and its log contain the name of the flag.
search_scripts() {
    is_script_expected=yes
    printf '%s\n' "$1" | tr -s "\"';[:space:]" '\n' | while read -r word; do
        # The program has a prefix: `path=` in systemctl's output, and characters such as `-` in a unit file.
        case $word in path=/* | [-@+!:]/*) word=/${word#*/} ;; -* | '{' | '') continue ;; esac
        case $word in *.sh) is_script_expected=yes ;; esac
        if [ "${word#/}" != "$word" ] && [ -f "$word" ]; then
            case $($limit head -c 4 -- "$word" 2>/dev/null </dev/null | tr -d '\000') in
            '#!'*) search_start_file "$word" ;;
            ?ELF) ;;
            *) [ "$is_script_expected" = no ] || search_start_file "$word" ;;
            esac
        fi
        # A script that is passed to a shell needs no `#!` line.
        case ${word##*/} in sh | bash | dash | ash | . | source) is_script_expected=yes ;; *) is_script_expected=no ;; esac
    done
}

# search_environment_files UNIT PATTERN: search the files of one EnvironmentFile setting.
search_environment_files() (
    pattern=${2#-}
    name=${1%.service}
    for specifier in "%n=$1" "%N=$name" "%p=${name%@*}" "%i=${name#*@}"; do
        key=${specifier%%=*}
        case $pattern in *"$key"*) pattern=${pattern%%"$key"*}${specifier#*=}${pattern#*"$key"} ;; esac
    done
    # Only systemd can resolve the other specifiers.
    case $pattern in *%*) echo "unread=$pattern" ;; esac
    # The pattern may have wildcards and spaces.
    IFS=''
    # shellcheck disable=SC2086
    set -- $pattern
    unset IFS
    for file; do search_start_file "$file"; done
)

# search_named_files UNIT SETTINGS: search the files that a unit names. SETTINGS is a unit file or systemctl's output.
search_named_files() {
    printf '%s\n' "$2" | sed -e ':join' -e '/\\$/{' -e '$!N' -e 's/\\\n/ /' -e 't join' -e '}' |
        sed -E 's/^[[:space:]]*([A-Za-z]+)[[:space:]]*=[[:space:]]*/\1=/' | while read -r property; do
        value=${property#*=}
        case $property in
        FragmentPath=* | DropInPaths=*) for file in $value; do search_start_file "$file"; done ;;
        # Older versions of systemctl print the singular.
        EnvironmentFiles=* | EnvironmentFile=*) search_environment_files "$1" "${value% (ignore_errors=*}" ;;
        ExecStart=*) search_scripts "$value" ;;
        esac
    done
}

# search_unit_files UNIT: search a unit's files and drop-ins in the directories of systemd.unit(5). Fails if the unit
# has no file there.
search_unit_files() {
    has_unit_file=no
    template=$1
    case $1 in *@*) template=${1%%@*}@.service ;; esac
    for directory in /etc/systemd/system.control /run/systemd/system.control /run/systemd/transient \
        /run/systemd/generator.early /etc/systemd/system /run/systemd/system /run/systemd/generator \
        /usr/local/lib/systemd/system /usr/lib/systemd/system /lib/systemd/system /run/systemd/generator.late; do
        for unit_file in "$directory/$1" "$directory/$template" "$directory/$1.d/"*.conf \
            "$directory/$template.d/"*.conf "$directory/${1%%-*}-.service.d/"*.conf "$directory/service.d/"*.conf; do
            [ -f "$unit_file" ] || continue
            case $unit_file in *.service) has_unit_file=yes ;; esac
            search_start_file "$unit_file"
            search_named_files "$1" "$text"
        done
    done
    [ "$has_unit_file" = yes ]
}

# search_unit UNIT IS_KNOWN: search what systemd has loaded, and the files that it will load next.
search_unit() {
    # After one timeout, systemctl is not asked about further units: each would take as long.
    case $systemctl_status in 124 | 137) ;; *)
        properties=$($limit systemctl show --no-pager -p ExecStart,Environment,EnvironmentFiles,FragmentPath,DropInPaths \
            -- "$1" 2>/dev/null </dev/null)
        systemctl_status=$?
        ;;
    esac
    if [ "$systemctl_status" = 0 ]; then
        search_text "$1" "$properties"
        search_config_files "$properties"
        search_named_files "$1" "$properties"
    elif [ -d /run/systemd/system ]; then
        case $systemctl_status in 124 | 137) echo "timed-out=systemctl" ;; esac
        # A unit that was only a possibility does not exist if it has no file. A known one has its file elsewhere.
        search_unit_files "$1" || [ "$2" = no ] || report_unread "$1" "$systemctl_status"
    fi
}

# search_manifests DIRECTORY: search the static pods of etcd. The kubelet loads every file whose name does not start
# with a dot, so a backup such as etcd.yaml.bak counts.
search_manifests() {
    [ -d "$1" ] || return 0
    [ -r "$1" ] && [ -x "$1" ] || echo "unread=$1"
    for manifest in "$1"/*; do
        read_file "$manifest"
        case ${manifest##*/} in
        etcd*) ;;
        *) printf '%s\n' "$text" | grep -Eq '(name|component|image)"?: *[^ ]*etcd' || continue ;;
        esac
        search_text "$manifest" "$text"
        search_config_files "$text"
    done
}

# search_server_config DISTRIBUTION: RKE2 and k3s generate etcd's configuration from these files at each start.
search_server_config() {
    for file in "/etc/rancher/$1/config.yaml" "/etc/rancher/$1/config.yaml.d/"*; do
        case $file in *.yaml | *.yml) search_file "$file" ;; esac
    done
}

# search_service UNIT IS_KNOWN: search everything from which a unit starts etcd.
search_service() {
    case $1 in
    kubelet.service)
        search_manifests /etc/kubernetes/manifests
        return
        ;;
    rke2*)
        search_server_config rke2
        search_manifests /var/lib/rancher/rke2/agent/pod-manifests
        ;;
    k3s*) search_server_config k3s ;;
    esac
    search_unit "$1" "$2"
}

# search_start_config SECONDS KNOWN UNIT...: search the units in the list KNOWN, which start etcd, and each UNIT, which
# may. SECONDS limits each command.
search_start_config() {
    limit=''
    command -v timeout >/dev/null 2>&1 && limit="timeout -s KILL $1"
    known_units=$2
    systemctl_status=0
    shift 2
    for unit in $known_units; do search_service "$unit" yes; done
    for unit; do search_service "$unit" no; done
    echo searched=yes
}
