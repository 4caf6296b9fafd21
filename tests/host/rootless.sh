# Rootless mode with cgroups that the user's systemd delegates. The cluster runs beside the one of root.
uid=$(id -u user) data=/home/user/.local/share/bireme
as_user() { runuser -u user -- env -C /home/user XDG_RUNTIME_DIR="/run/user/$uid" KUBECONFIG=$data/kubeconfig "$@"; }
export KUBECONFIG=$data/kubeconfig DOCKER_HOST=unix://$data/run/docker.sock
stop() { kill "$(cat $data/lock)" && wait; }
up() {
    rm -f rootless.log
    as_user bireme up --rootless --docker --listen 127.0.0.1:16443 2>rootless.log &
    eventually 'ready in|error' cat rootless.log
    has 'ready in' cat rootless.log
}
trap 'stop 2>/dev/null || true; [ ! -d $data ] || as_user bireme down --delete-data; loginctl disable-linger user' EXIT

loginctl enable-linger user
eventually '^active' systemctl is-active "user@$uid"
up
is '' sed -n '/no cgroups\|warning/p' rootless.log
rm -rf root && import_box

pod limited '' 'resources: {limits: {memory: 32Mi, cpu: 500m}}'
ready pod/limited
is $'33554432\n50000 100000' kubectl exec limited -- cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/cpu.max
has "user@$uid.service/.*bireme-.*\.scope/" cat "/proc/$(pgrep -of 'serve limited$')/cgroup"
is '' events LimitsNotEnforced
exits 137 docker run --rm --memory 16m box sh -c 'tail /dev/zero'
is ok docker run --rm --privileged box echo ok

# The pod outlives Bireme, and the next start manages its cgroup again.
pid=$(pgrep -of 'serve limited$')
stop
up
eventually '^33554432$' kubectl exec limited -- cat /sys/fs/cgroup/memory.max
is "$pid" pgrep -of 'serve limited$'

stop
as_user bireme down --delete-data
eventually '^0$' sh -c 'find /sys/fs/cgroup/user.slice -name "bireme-*" | wc -l'
exits 1 pgrep --uid "$uid" 'bireme|pasta|passt|exe'
