# Assertions of the scenarios, which run in an empty directory with DOCKER_HOST, and with docker and bireme in the PATH.
set -Eeuo pipefail
trap 'fail "exit code $? of $BASH_COMMAND"' ERR

fail() { echo "lines ${BASH_LINENO[*]}: $*" >&2; exit 1; }

# is EXPECTED COMMAND...: the command prints exactly this.
is() { local actual; actual=$("${@:2}" 2>&1) || fail "${*:2}: $actual"; [ "$actual" = "$1" ] || fail "${*:2}: $actual"; }

# has PATTERN COMMAND...: the command prints a line with this regular expression.
has() { local actual; actual=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$actual" || fail "${*:2}: $actual"; }

# refused PATTERN COMMAND...: the command fails with this message.
refused() { local actual; ! actual=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$actual" || fail "${*:2}: $actual"; }

# exits CODE COMMAND...
exits() { local code=0; "${@:2}" >/dev/null 2>&1 || code=$?; [ "$code" = "$1" ] || fail "${*:2}: exit code $code"; }

# eventually PATTERN COMMAND...: as `has`, within three minutes.
eventually() {
    local actual end=$((SECONDS + ${PATIENCE:-180}))
    until actual=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$actual"; do
        [ $SECONDS -lt $end ] || { fail "${*:2}: $actual"; return; }
        sleep 0.1
    done
}

field() { docker inspect --format "{{$2}}" "$1"; }
api() { curl --silent --show-error --unix-socket "${DOCKER_HOST#unix://}" "${@:2}" "http://docker$1"; }
get() { curl --silent --show-error --max-time 5 "$@"; }

# Makes the image `box`, in which `serve TEXT` answers HTTP on port 80.
import_box() {
    mkdir -p root/{bin,etc,tmp,seeded}
    chmod 1777 root/tmp
    cp /bin/busybox root/bin/
    for name in $(/bin/busybox --list | grep -vx busybox); do ln -s busybox "root/bin/$name"; done
    printf 'root:x:0:0::/:/bin/sh\nguest:x:405:100::/tmp:/bin/sh\n' > root/etc/passwd
    printf 'root:x:0:\nusers:x:100:\naudio:x:18:\n' > root/etc/group
    echo seed > root/seeded/file
    printf '#!/bin/sh\necho "$1" > /tmp/index.html\ntrap exit TERM\nhttpd -f -h /tmp & wait\n' > root/bin/serve
    chmod +x root/bin/serve
    tar -C root -cz . | docker import --change 'CMD ["sh"]' - box >/dev/null
}
