# Helpers of the scenarios, which run as root in the guest, in the directory with the tests' files.
[ "$(hostname)" = guest ] || fail "these scenarios change the machine: run them with cargo xtask test-host"
export KUBECONFIG=/var/lib/bireme/kubeconfig DOCKER_HOST=unix:///run/bireme-docker.sock PATH=$PWD:$PATH
# Emulation is slow, and Go would spend much of the time on collecting garbage.
export GOGC=1000 GOMAXPROCS=1
PATIENCE=300

# configure [LINE...]: writes the configuration of the service.
configure() {
    mkdir -p /etc/bireme
    printf '%s\n' 'apiVersion: bireme.dev/v1alpha1' 'kind: UpConfiguration' "docker: {socket: ${DOCKER_HOST#unix://}}" "$@" >/etc/bireme/up.yaml
}

# The client for Docker's own daemon.
peer() { DOCKER_HOST=unix:///run/docker.sock docker "$@"; }

instance() { echo "b$(jq -r .instance /var/lib/bireme/place.json)"; }
value() { kubectl get "$1" -o "jsonpath={$2}"; }
ready() { kubectl wait --for condition=Ready --timeout 10m "$@" >/dev/null || fail "not ready: $(kubectl describe "$@")"; }
events() { kubectl get events --field-selector "reason=$1" -o 'jsonpath={range .items[*]}{.message}{"\n"}{end}'; }

# in_pod NAME COMMAND...: runs a program of the guest in the network of a pod, which takes less time than `kubectl exec`.
in_pod() { nsenter --net="/proc/$(pgrep -of "serve $1\$")/ns/net" "${@:2}"; }

# pod NAME [FIELDS OF THE SPEC [FIELDS OF THE CONTAINER]]: a pod that answers HTTP with its name.
pod() {
    kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: Pod, metadata: {name: $1, labels: {app: $1}}, spec: {terminationGracePeriodSeconds: 1, ${2:+$2,}
  containers: [{name: main, image: box, imagePullPolicy: Never, command: [serve, $1], ${3:-}}]}}
END
}

# Another machine on a link of the guest. The guest is 198.51.100.1 there, and the machine 198.51.100.2.
connect_neighbour() {
    ip netns add neighbour
    ip link add lan up type veth peer name eth0 netns neighbour
    ip addr add 198.51.100.1/24 dev lan
    neighbour sh -c 'ip link set lo up && ip link set eth0 up && ip addr add 198.51.100.2/24 dev eth0'
}
disconnect_neighbour() { ip netns pids neighbour | xargs -r kill; ip link del lan; ip netns del neighbour; }
neighbour() { nsenter --net=/run/netns/neighbour "$@"; }

# unreachable COMMAND...: a `curl` at the end of the command gets no connection.
unreachable() { local code=0; "$@" --silent --connect-timeout 2 >/dev/null || code=$?; [[ $code = 7 || $code = 28 ]] || fail "$*: exit code $code"; }
CURL=(curl --silent --show-error --max-time 5)

# Checks what the pod `client` needs of the network: DNS, a Service, another pod and the API.
check_pod_network() {
    local dns service
    dns=$(kubectl get service kube-dns -n kube-system -o 'jsonpath={.spec.clusterIP}') service=$(value service/web .spec.clusterIP)
    eventually "$service" in_pod client busybox nslookup -type=a web.default.svc.cluster.local "$dns"
    eventually '^web$' in_pod client "${CURL[@]}" "$service"
    is web in_pod client "${CURL[@]}" "$(value pod/web-0 .status.podIP)"
    has . in_pod client "${CURL[@]}" --insecure "https://$(value service/kubernetes .spec.clusterIP)/livez"
}

# An image for the guest's own programs, which are mounted at /usr.
import_system() {
    rm -rf system && mkdir -p system/{usr,etc,var,run,tmp}
    ln -s usr/{bin,sbin,lib,lib64} system/
    cp -a /etc/{passwd,group,alternatives,nsswitch.conf,ld.so.cache,os-release,protocols} system/etc/
    tar -C system -c . | docker import - system >/dev/null
}
USR_VOLUME='{name: usr, hostPath: {path: /usr}}' USR_MOUNT='{name: usr, mountPath: /usr, readOnly: true}'
