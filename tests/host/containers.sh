# Compares containers with those of Docker's own daemon, and pods with what the kubelet sets.
systemctl start docker
tar -C root -c . | peer import - box >/dev/null

# Prints all settings of the cgroup, the flags of all mounts, and the resource limits.
REPORT='cd /sys/fs/cgroup
for file in $(find . -maxdepth 1 -type f -perm -200 | grep -vE "procs|threads|pressure|kill|reclaim|peak" | sort); do echo "$file" $(cat $file); done
cut -d" " -f5,6 /proc/self/mountinfo | sed s/,relatime// | sort -u
cat /proc/self/limits /proc/self/oom_score_adj; grep -E "^(Cap|NoNewPrivs|Seccomp:|Umask)" /proc/self/status'
# The differences that docs/docker/containers.md lists, and limits that depend on the unit of Docker's daemon.
KNOWN='^< /dev/[^ ]+ rw,nosuid$|^. (/etc/(hostname|hosts|resolv.conf)|/proc/(acpi|interrupts)|/sys/(firmware|kernel/security)) '
KNOWN+='|^. (./(misc|rdma)\.|./cpu.weight|Max open files)'
same_as_docker() {
    local ours theirs differences
    ours=$(docker run --rm "$@" box sh -c "$REPORT") theirs=$(peer run --rm "$@" box sh -c "$REPORT")
    differences=$(diff <(echo "$ours") <(echo "$theirs") | grep '^[<>]' | grep -vE "$KNOWN") || true
    [ -z "$differences" ] || fail "$*: $differences"
}
same_as_docker --pids-limit 100
same_as_docker --pids-limit 100 --memory 64m --memory-swap 96m --memory-reservation 32m --cpus 0.5 --cpuset-cpus 0 --ulimit nproc=500:600
same_as_docker --pids-limit 100 --read-only --tmpfs /scratch --shm-size 8m -v /opt/test:/data:ro --cap-drop ALL --oom-score-adj 500
same_as_docker --pids-limit 100 --privileged

has name=apparmor docker info --format '{{.SecurityOptions}}'
is $'bireme-default (enforce)\nlogged\nsignalled' docker run --rm --init box sh -c \
    'cat /proc/1/attr/current; echo logged >/proc/1/fd/1; trap "echo signalled; exit" TERM; kill 1; while true; do sleep 1; done'
is 137 docker run --rm --memory 24m box sh -c '{ dd if=/dev/zero of=/dev/null bs=64M count=1; } 2>/dev/null; echo $?'
has 'swappiness discarded' docker run --rm --memory-swappiness 0 box true

# The guest's disk is a device that containers cannot open by default.
disk="b $(stat -c '%Hr:%Lr' /dev/vda)"
MODES='(: <$0) 2>/dev/null && echo -n r; (: <>$0) 2>/dev/null && echo -n w; echo .'
is . docker run --rm box sh -c "mknod /disk ${disk/:/ }; $MODES" /disk
is r. docker run --rm --device /dev/vda:/dev/disk:r box sh -c "$MODES" /dev/disk
is r. docker run --rm --device-cgroup-rule "$disk r" box sh -c "mknod /disk ${disk/:/ }; $MODES" /disk
is rw. docker run --rm --privileged box sh -c "mknod /disk ${disk/:/ }; $MODES" /disk

# A pod's values are those of the kubelet with runc, which kills the whole container when it runs out of memory.
pod limited '' 'resources: {requests: {cpu: 250m, memory: 32Mi}, limits: {cpu: 500m, memory: 64Mi}}'
ready pod/limited
is '10 50000 100000 67108864 0 1 0 0 max bireme-default (enforce)' kubectl exec limited -- sh -c \
    'cd /sys/fs/cgroup; echo $(cat cpu.weight cpu.max memory.max memory.swap.max memory.oom.group memory.min memory.low memory.high /proc/1/attr/current)'
kubectl delete pod limited >/dev/null

# Limits do not depend on the shell that starts a cluster, and the administrator can choose others.
tar -C root -c . >/tmp/box.tar
printf '%s\n' 'apiVersion: bireme.dev/v1alpha1' 'kind: UpConfiguration' 'defaultUlimits: {memlock: unlimited}' >/tmp/ci.yaml
has '^1048576 1048576 8192 unlimited$' runuser -u user -- sh -c 'cd; ulimit -n 1024; ulimit -s 4096
    sudo bireme ci --docker --config /tmp/ci.yaml -- sh -c "docker import /tmp/box.tar box && docker run box sh -c \"\$0\"" "$0"' \
    'echo $(ulimit -n) $(ulimit -Hn) $(ulimit -s) $(ulimit -l)'
