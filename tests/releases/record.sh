#!/bin/bash
# Records the sample of a release: runs a cluster of that release, fills it with data, and packs its data directory.
#
#   sudo tests/releases/record.sh /path/to/bireme 0.3.0
#
# It needs kubectl, docker, curl, jq, xz, nft, e2fsprogs and a static /bin/busybox. check.sh expects what this script stores,
# so put additions for a later release behind `since` in both.

if [ $# != 2 ]; then
    echo "usage: $0 BINARY VERSION" >&2
    exit 2
fi
if [ -z "${IS_ISOLATED:-}" ]; then
    IS_ISOLATED=1 exec flock --close "/run/bireme-sample-$2.lock" unshare --net --mount --uts bash "$0" "$@"
fi

BINARY=$(realpath "$1") RELEASE=$2 KUBECTL=${KUBECTL:-kubectl}
HERE=$(dirname "$(realpath "$0")")
FIXTURES=$HERE/../../samples/fixtures
# PersistentVolumes and backup schedules store this path, so releases.rs knows it too.
SAMPLE=/tmp/bireme-sample-$RELEASE
. "$HERE/../docker/prelude.sh"
. "$HERE/prelude.sh"

bireme() { "$BINARY" "$@"; }

# Gives the cluster a host name and an address that the test's machine does not have, and no way to other machines.
isolate() {
    hostname recorder
    ip link set lo up
    ip link add uplink up type veth peer name gateway
    ip link set gateway up
    ip address add 192.0.2.10/24 dev uplink
    ip route add default via 192.0.2.1

    for directory in /run/bireme /var/lib/bireme-instances; do
        mkdir -p "$directory"
        mount -t tmpfs tmpfs "$directory"
    done
    # The cluster gets the last slot of addresses, which those of other tests do not reach.
    mkdir /run/bireme/slots other
    touch other/place.json
    for slot in {0..62}; do printf %s "$PWD/other" > "/run/bireme/slots/$slot"; done
}

configure() {
    printf '%s\n' 'apiVersion: bireme.dev/v1alpha1' 'kind: UpConfiguration' 'registry: {}' > up.yaml
    if since 0.1.2; then echo "docker: {socket: $PWD/docker.sock}" >> up.yaml; fi
    echo 'correct horse battery staple' > "$SAMPLE/passphrase"
}

start() {
    : > up.log
    "$BINARY" up --data-dir "$SAMPLE/data" --node-name node --config up.yaml >> up.log 2>&1 &
    UP=$!
    until grep -q 'ready in' up.log; do
        kill -0 "$UP" || fail "$(cat up.log)"
        sleep 0.1
    done
}

stop() {
    kill -TERM "$UP"
    wait "$UP"
    UP=
}

clean_up() {
    local status=$?
    trap - ERR
    set +e
    if [ $status != 0 ]; then tail -n 20 up.log "$SAMPLE"/data/*.log >&2; fi
    if [ -n "${UP:-}" ]; then stop; fi
    if [ -e "$SAMPLE/data/place.json" ]; then bireme down --data-dir "$SAMPLE/data" > /dev/null; fi
    rm -rf --one-file-system "$SAMPLE" "$SCRATCH"
}

# blob MEDIA_TYPE: stores standard input in the OCI layout, and prints its descriptor.
blob() {
    local digest
    cat > blob
    digest=$(sha256sum < blob | cut -c -64)
    echo "{\"mediaType\": \"application/vnd.oci.$1\", \"digest\": \"sha256:$digest\", \"size\": $(stat -c %s blob)}"
    mv blob "layout/blobs/sha256/$digest"
}

# The second layer deletes a file and replaces a directory, which unpacked layers keep as a device and an extended attribute.
write_linux_image() {
    mkdir -p layout/blobs/sha256 lower/{bin,etc,replaced,cache} upper/{etc,replaced}
    touch lower/{bin/busybox,etc/deleted,replaced/old} upper/{etc/.wh.deleted,replaced/.wh..wh..opq,replaced/new}
    ln -s busybox lower/bin/sh
    echo 'from the image' > lower/etc/owned
    chown 1234:5678 lower/etc/owned
    chmod 640 lower/etc/owned
    cat > upper/etc/fill <<'END'
mkdir orders && echo precious > orders/1 && chown 1234:5678 orders/1 && chmod 640 orders/1
ln orders/1 hard && ln -s orders/1 soft && truncate -s 3145728 sparse
echo ran >> runs
END

    local layer layers=() ids=() config
    for layer in lower upper; do
        tar --directory $layer --numeric-owner --create --file $layer.tar .
        ids+=("\"sha256:$(sha256sum < $layer.tar | cut -c -64)\"")
        layers+=("$(gzip < $layer.tar | blob image.layer.v1.tar+gzip)")
    done
    config=$(blob image.config.v1+json <<END
{"os": "linux", "architecture": "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')",
 "config": {"Env": ["PATH=/bin", "ORIGIN=image"], "Cmd": ["sh"], "Volumes": {"/cache": {}}},
 "rootfs": {"type": "layers", "diff_ids": [${ids[0]}, ${ids[1]}]}}
END
    )
    blob image.manifest.v1+json <<END | jq '{schemaVersion: 2, manifests: [.]}' > layout/index.json
{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": $config,
 "layers": [${layers[0]}, ${layers[1]}]}
END
    echo '{"imageLayoutVersion": "1.0.0"}' > layout/oci-layout
}

store_images() {
    write_linux_image
    bireme image import layout --name box:1
    bireme image import "$FIXTURES/hello-module.wasm" --name module:1
    bireme wasm push "$FIXTURES/hello-cli.wasm" 127.0.0.1:5000/component:1
    bireme image push box:1 127.0.0.1:5000/box:1
    # Under this name the node does not recognize its own registry, and really pulls.
    bireme image pull localhost:5000/component:1
}

store_objects() {
    k create namespace sample
    k create configmap settings --from-literal color=blue --from-literal 'greeting=grüß dich' --from-file "binary=$FIXTURES/trap.wasm"
    k create secret generic password --from-literal password=opensesame
    k create serviceaccount robot
    k create role reader --verb get --resource configmaps
    k create rolebinding reader --role reader --serviceaccount sample:robot
    k create service nodeport shop --tcp 80:8080 --node-port 30080
    k create configmap deleted
    k delete configmap deleted
    since 0.1.1 || return 0

    k apply -f - <<'END'
{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
  metadata: {name: robot, annotations: {kubernetes.io/service-account.name: robot}}}
---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.com}, spec: {
  group: example.com, scope: Namespaced, names: {plural: widgets, kind: Widget},
  versions: [{name: v1, served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}
END
    k wait --for condition=Established crd/widgets.example.com
    k apply --server-side -f - <<< '{apiVersion: example.com/v1, kind: Widget, metadata: {name: gear},
      spec: {teeth: 9007199254740991, ratio: 0.25, tags: [a, b]}}'
    store_deepest_object
    eventually . k get secret robot --output 'jsonpath={.data.token}'
    bireme user add jane --role view --namespace default > /dev/null
}

# Later releases have a lower limit for the depth of new objects.
store_deepest_object() {
    local depth spec
    for depth in {128..1}; do
        spec=$(printf '{"a":%.0s' $(seq "$depth"))1$(printf '}%.0s' $(seq "$depth"))
        if "$KUBECTL" create --raw /apis/example.com/v1/namespaces/default/widgets -f - &> /dev/null \
            <<< "{\"apiVersion\": \"example.com/v1\", \"kind\": \"Widget\", \"metadata\": {\"name\": \"deep\"}, \"spec\": $spec}"; then
            printf %s "$spec" > "$SAMPLE/expected/deep.json"
            return
        fi
    done
    fail 'no custom object was accepted'
}

# fill_claim NAME CLASS: creates a PVC, and a pod that writes its files and must never run again.
fill_claim() {
    k apply -f - <<END
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1},
  spec: {storageClassName: $2, accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: fill-$1},
  spec: {restartPolicy: Never, $(linux_pod box:1 "[sh, -ec, 'cd /data; . /etc/fill']" "$1")}}
END
    eventually Succeeded k get pod "fill-$1" --output 'jsonpath={.status.phase}'
}

store_workloads() {
    fill_claim files local-path
    if since 0.2.0; then
        k apply -f - <<< '{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: sized},
          provisioner: bireme.dev/directories, volumeBindingMode: WaitForFirstConsumer, parameters: {enforceSize: "true"}}'
        fill_claim sized sized
    fi

    k apply -f - <<END
{apiVersion: apps/v1, kind: Deployment, metadata: {name: shop}, spec: {selector: {matchLabels: {app: shop}},
  template: {metadata: {labels: {app: shop}}, spec: {$(linux_pod box:1 "[sh, -c, 'sleep 999999']" files)}}}}
END
    k rollout status deployment/shop --timeout 3m
}

store_wasm_state() {
    mkdir spin
    cp "$FIXTURES/sql-http.wasm" spin
    cat > spin/spin.toml <<'END'
spin_manifest_version = 2
application = { name = "orders", version = "1.0.0" }
trigger.http = [{ route = "/...", component = "orders" }]
component.orders = { source = "sql-http.wasm", sqlite_databases = ["default"], ai_models = ["llama2-chat"] }
END
    bireme wasm push spin 127.0.0.1:5000/orders:1
    bireme image pull 127.0.0.1:5000/orders:1
    bireme image import "$FIXTURES/storage-http.wasm" --name storage:1

    # Release 0.1.2 ignores this path, and uses the default store.
    k create secret generic runtime --from-literal "toml=key_value_store.filed = {type = 'spin', path = '/data/filed.db'}"
    # A volume without any file would count as lost after it is copied.
    fill_claim filed local-path
    k apply -f - <<END
{apiVersion: apps/v1, kind: Deployment, metadata: {name: counter}, spec: {selector: {matchLabels: {app: counter}}, template: {
  metadata: {labels: {app: counter}, annotations: {wasm.bireme.dev/key-value.app: 'default,filed',
    wasm.bireme.dev/blobs.app: photos, wasm.bireme.dev/runtime-config.app: runtime/toml}},
  spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: filed}}],
    $(wasm_pod storage:1 'volumeMounts: [{name: data, mountPath: /data}]')}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: orders}, spec: {selector: {matchLabels: {app: orders}}, template: {
  metadata: {labels: {app: orders}},
  spec: {$(wasm_pod 127.0.0.1:5000/orders:1)}}}}
---
$(revision 5d4f8b7c9)
END
    eventually '' serve counter /kv/set/default/greeting --data hello
    serve counter /kv/increment/default/visits/41
    serve counter /kv/set/filed/place --data 'file or store'
    serve counter /blob/create/photos
    serve counter /blob/put/photos/cat --data whiskers
    eventually '' serve web-5d4f8b7c9 /kv/set/default/cart --data apples
    eventually '' serve orders /sqlite --data-binary $'CREATE TABLE orders (item TEXT)\n\nINSERT INTO orders VALUES (\'oars\')'
}

store_docker_objects() {
    docker network create --label kept=network backend
    docker volume create --label kept=volume uploads
    docker run --detach --name server --restart always --network backend --network-alias api --publish 127.0.0.1:8081:80 \
        --label kept=container --env COLOR=blue --mount "$BUSYBOX_BIND" --volume uploads:/data --stop-timeout 0 \
        box:1 sh -c 'httpd -f -h /data'
    docker exec server sh -ec 'cd /data; . /etc/fill; echo written > /layer; rm /etc/owned; echo anonymous > /cache/file'
    exits 7 docker run --name exited --mount "$BUSYBOX_BIND" box:1 sh -c 'echo output; echo error >&2; exit 7'
    docker create --name created --network backend --mount "$BUSYBOX_BIND" box:1 sh -c 'wget -qO- http://api/orders/1'

    mkdir context
    echo copied > context/file
    printf 'FROM box:1\nCOPY file /built\n' > context/Dockerfile
    bireme build --tag built:1 context

    docker swarm init
    echo opensesame | docker secret create password -
    echo blue | docker config create color -
    docker network create --driver overlay mesh
    docker service create --detach --no-resolve-image --name worker --network mesh --secret password --config color \
        --mount "$BUSYBOX_BIND" --stop-grace-period 0s box:1 sh -c 'sleep 999999'
    eventually '^1/1$' docker service ls --format '{{.Replicas}}'
}

# A schedule takes its first backups at the start, so it is added when the data exists.
take_backups() {
    bireme backup "$SAMPLE/plain.bak"
    since 0.1.2 || return 0

    local volumes=
    if since 0.2.0; then volumes=', volumes: true'; fi
    stop
    echo "backup: {directory: $SAMPLE/backups, passphraseFile: $SAMPLE/passphrase$volumes}" >> up.yaml
    start
    eventually '"directory".* [1-9]' backup_times
    if since 0.2.0; then eventually '"volumes".* [1-9]' backup_times; fi
    backup_times > "$SAMPLE/expected/backup-times"
}

# Saves what this release says about its data, for the test to compare.
save_expectations() {
    local kinds=configmaps,secrets,serviceaccounts,roles,rolebindings,services,pvc,pods,deployments,replicasets,statefulsets
    # Release 0.1.0 serves this default, which Kubernetes and later releases omit.
    local without_zero='del(.spec.minReadySeconds | select(. == 0))'
    {
        k get "$kinds" --output json
        k get namespaces,nodes,pv,storageclasses --output json
        if since 0.1.1; then
            k get widgets --output json
            k get crds --field-selector metadata.name=widgets.example.com --output json
        fi
    } | jq --slurp "[.[].items[] | $without_zero]" > "$SAMPLE/expected/objects.json"
    bireme image ls --quiet --no-trunc | sort -u > "$SAMPLE/expected/images"
    if since 0.1.2; then docker_objects > "$SAMPLE/expected/docker"; fi
}

pack() {
    rm "$SAMPLE"/data/{server,node}.log
    find "$SAMPLE/data/node/runtime/compiled" -type f ! -name 'signer.*' -delete
    # Encrypted backups do not compress, and the repository contains the same one. The schedule reads only the name.
    if since 0.2.0; then truncate --size 0 "$SAMPLE"/backups/*.bak; fi
    tar --directory "$SAMPLE" --create --sort name --sparse --numeric-owner --xattrs --xattrs-include '*' . |
        xz -9e > "$HERE/$RELEASE.tar.xz"
    du --apparent-size --human-readable "$HERE/$RELEASE.tar.xz"
}

umask 022
mkdir "$SAMPLE" "$SAMPLE/expected"
SCRATCH=$(mktemp --directory)
trap clean_up EXIT
cd "$SCRATCH"
export KUBECONFIG=$SAMPLE/data/kubeconfig KUBECACHEDIR=$PWD/cache DOCKER_HOST=unix://$PWD/docker.sock DOCKER_CONFIG=$PWD/docker

isolate
configure
start
store_images
store_objects
store_workloads
if since 0.1.2; then
    store_wasm_state
    store_docker_objects
fi
save_expectations
take_backups
stop
bireme down --data-dir "$SAMPLE/data"
pack
