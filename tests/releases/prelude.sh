# Shared by record.sh and check.sh, which set RELEASE and KUBECTL and load ../docker/prelude.sh first.

# since VERSION: whether the sample is of this release or a later one.
since() { printf '%s\n' "$1" "$RELEASE" | sort --version-sort --check=quiet; }

k() { "$KUBECTL" --namespace sample "$@"; }

# serve APP PATH [CURL_OPTION...]: sends a request to port 8080 of the pod with this label.
serve() {
    local address
    address=$(k get pods --selector "app=$1" --output 'jsonpath={.items[0].status.podIP}') || return
    [ -n "$address" ] && get --fail-with-body --noproxy '*' "${@:3}" "http://$address:8080$2"
}

# The images contain no program, which keeps them small. Their containers mount the machine's busybox.
BUSYBOX_VOLUME='{name: busybox, hostPath: {path: /bin/busybox, type: File}}'
BUSYBOX_MOUNT='{name: busybox, mountPath: /bin/busybox, readOnly: true}'
# shellcheck disable=SC2034 # The scripts that load this file use it.
BUSYBOX_BIND=type=bind,source=/bin/busybox,target=/bin/busybox,readonly

# linux_pod IMAGE COMMAND [PVC]: prints the fields of a pod's specification. The PVC is mounted at /data.
linux_pod() {
    echo "terminationGracePeriodSeconds: 0,
      volumes: [$BUSYBOX_VOLUME${3:+, {name: data, persistentVolumeClaim: {claimName: $3\}\}}],
      containers: [{name: app, image: '$1', imagePullPolicy: Never, command: $2,
        volumeMounts: [$BUSYBOX_MOUNT${3:+, {name: data, mountPath: /data\}}]}]"
}

# wasm_pod IMAGE [CONTAINER_FIELDS]: prints the fields of the specification of a pod with an HTTP server.
wasm_pod() {
    echo "terminationGracePeriodSeconds: 0,
      containers: [{name: app, image: '$1', imagePullPolicy: Never, ports: [{containerPort: 8080}], ${2:-}}]"
}

# revision HASH: prints a ReplicaSet as an Argo Rollout creates it. Release 0.1.2 gave each one a store of its own.
revision() {
    echo "{apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: web-$1}, spec: {selector: {matchLabels: {app: web-$1}},
      template: {spec: {$(wasm_pod storage:1)}, metadata: {labels: {app: web-$1, rollouts-pod-template-hash: $1},
        annotations: {wasm.bireme.dev/key-value.app: default}}}}}"
}

# Prints the identities and settings of the Docker objects.
docker_objects() {
    docker container inspect server exited created --format '{{.Name}} {{.Id}} {{.Created}} {{.Image}} {{json .Config.Cmd}}
        {{json .Config.Env}} {{json .Config.Labels}} {{.HostConfig.RestartPolicy.Name}} {{json .HostConfig.PortBindings}}'
    docker network inspect backend mesh --format '{{.Name}} {{.Id}} {{.Driver}} {{json .Labels}}'
    docker volume inspect uploads --format '{{.Name}} {{.CreatedAt}} {{json .Labels}}'
    docker volume ls --quiet | sort
    docker secret ls --format '{{.Name}} {{.ID}}'
    docker config ls --format '{{.Name}} {{.ID}}'
    docker service ls --format '{{.Name}} {{.ID}} {{.Image}}'
}

# Prints the time of the newest scheduled backup for each destination.
backup_times() { k get --raw /metrics | grep '^bireme_backup_last_success_timestamp_seconds'; }
