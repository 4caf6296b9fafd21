# Runs Docker's daemon and systemd in containers and in pods. Both move to a child cgroup and enable controllers.
import_system
tar -C root -c . >box.tar
cgroups() { find /sys/fs/cgroup -type d \( -name init.scope -o -name docker -o -name init \) -path '*bireme*'; }

# The beginning is that of Docker's own image for this purpose.
DOCKERD='mkdir /sys/fs/cgroup/init && echo 1 >/sys/fs/cgroup/init/cgroup.procs && for it in $(cat /sys/fs/cgroup/cgroup.controllers); do
  until echo +$it >/sys/fs/cgroup/cgroup.subtree_control; do xargs -rn1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/init/cgroup.procs; done; done; mount --make-rshared / && exec dockerd'
# check_dockerd EXEC...: runs a container with limits in the inner daemon.
check_dockerd() {
    "$@" docker import - box <box.tar >/dev/null
    is $'33554432\n0' "$@" docker run --rm --memory 32m --cpuset-cpus 0 box cat /sys/fs/cgroup/{memory.max,cpuset.cpus}
}

SYSTEMD='mkdir -p /etc/systemd/system; printf "[Unit]\nDefaultDependencies=no\n" >/etc/systemd/system/empty.target; exec /usr/lib/systemd/systemd --unit=empty.target'
# check_systemd EXEC...: runs a service with a limit.
check_systemd() {
    "$@" systemd-run --quiet --unit inner -p DefaultDependencies=no -p MemoryMax=32M sleep 1000
    is 33554432 "$@" cat /sys/fs/cgroup/system.slice/inner.service/memory.max
    is 0::/init.scope "$@" cat /proc/self/cgroup
}

for program in dockerd systemd; do
    case $program in
        dockerd) script=$DOCKERD probe='docker version' ;;
        systemd) script=$SYSTEMD probe='systemctl is-active empty.target' ;;
    esac

    docker run -d --name $program --privileged -e container=docker -v /usr:/usr:ro -v /var/lib/docker --tmpfs /run:exec \
        --health-cmd "$probe" --health-interval 5s --health-retries 100 system sh -c "$script" >/dev/null
    eventually ^healthy field $program .State.Health.Status
    "check_$program" docker exec -i $program
    has '^[1-9].*iB /' docker stats --no-stream --format '{{.MemUsage}}' $program
    has . cgroups
    docker rm --force --volumes $program >/dev/null
    is '' cgroups

    kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: Pod, metadata: {name: $program}, spec: {terminationGracePeriodSeconds: 1,
  volumes: [$USR_VOLUME, {name: data, emptyDir: {}}],
  containers: [{name: main, image: system, imagePullPolicy: Never, command: [sh, -c, $(jq -n --arg it "$script" '$it')],
    env: [{name: container, value: bireme}], securityContext: {privileged: true},
    volumeMounts: [$USR_MOUNT, {name: data, mountPath: /var/lib/docker}],
    readinessProbe: {exec: {command: [sh, -c, $probe]}, periodSeconds: 5, timeoutSeconds: 30}}]}}
END
    ready pod/$program
    "check_$program" kubectl exec -i $program --
    eventually '[1-9][0-9]*Mi' kubectl top pod $program
    kubectl delete pod $program >/dev/null
    eventually '^none$' eval 'cgroups; [ -n "$(cgroups)" ] || echo none'
done
