# Checks the data that record.sh has stored with the release RELEASE, and which is unpacked in SAMPLE.
. "$SCENARIOS/../releases/prelude.sh"

# Describes the files that /etc/fill of the image writes.
DESCRIBE='cd /data; cat soft runs; stat -c "%u:%g %a %h" orders/1; stat -c %s sparse'
FILES=$'precious\nran\n1234:5678 640 2\n3145728'

# start_pod NAME FIELDS: creates a pod that runs once.
start_pod() { k create -f - <<< "{apiVersion: v1, kind: Pod, metadata: {name: $1}, spec: {restartPolicy: Never, $2}}"; }

# printed POD TEXT: the pod ends, and has printed this.
printed() {
    eventually 'Succeeded|Failed' k get pod "$1" --output 'jsonpath={.status.phase}'
    is "$2" k logs "$1"
}

check_objects() {
    local address
    address=$(k get service shop --output 'jsonpath={.spec.clusterIP}')
    refused NotFound k get configmap deleted
    refused 'already allocated' k create service nodeport same-port --tcp 80 --node-port 30080
    refused 'already allocated' k create service clusterip same-address --tcp 80 --clusterip "$address"
    eventually "Address: $address$" k exec deployment/shop -- sh -c 'nslookup -type=a shop.sample.svc.cluster.local'
    since 0.1.1 || return 0

    has '^jane .*view' bireme user ls
    "$KUBECTL" label widget deep still=writable
    is "$(cat "$SAMPLE/expected/deep.json")" "$KUBECTL" get widget deep --output 'jsonpath={.spec}'

    local server token
    server=$(k config view --output 'jsonpath={.clusters[0].cluster.server}')
    token=$(k get secret robot --output 'jsonpath={.data.token}' | base64 --decode)
    has '"color": ?"blue"' get --noproxy '*' --cacert "$SAMPLE/data/server/pki/server-ca.crt" \
        --header "Authorization: Bearer $token" "$server/api/v1/namespaces/sample/configmaps/settings"
}

check_images() {
    is '' comm -23 "$SAMPLE/expected/images" <(bireme image ls --quiet --no-trunc | sort -u)
    start_pod module "containers: [{name: app, image: 'module:1', imagePullPolicy: Never}]"
    start_pod component "containers: [{name: app, image: 'localhost:5000/component:1', imagePullPolicy: Never, args: [oars]}]"
    printed module 'hello from a module'
    eventually Succeeded k get pod component --output 'jsonpath={.status.phase}'
    has '^arguments: .*oars$' k logs component

    eventually '^image$' k exec deployment/shop -- sh -c 'env | sed -n s/^ORIGIN=//p'
    is $'from the image\n1234:5678 640\nnew' k exec deployment/shop -- sh -ec \
        'cat /etc/owned; stat -c "%u:%g %a" /etc/owned; ls /replaced; test ! -e /etc/deleted'
    is '{"/cache":{}}' docker image inspect box:1 --format '{{json .Config.Volumes}}'

    # This reads the manifest and all blobs from the built-in registry.
    has '' bireme wasm inspect 127.0.0.1:5000/component:1
    is '{"name":"box","tags":["1"]}' get --noproxy '*' http://127.0.0.1:5000/v2/box/tags/list
}

check_volumes() {
    is "$FILES" k exec deployment/shop -- sh -ec "$DESCRIBE"
    since 0.2.0 || return 0

    start_pod read-sized "$(linux_pod box:1 "[sh, -ec, '$DESCRIBE']" sized)"
    printed read-sized "$FILES"
}

check_wasm_state() {
    revision 7f8d9c4b5 | k create -f -
    eventually '^hello$' serve counter /kv/get/default/greeting
    is 42 serve counter /kv/increment/default/visits
    is 'file or store' serve counter /kv/get/filed/place
    is whiskers serve counter /blob/get/photos/cat
    eventually oars serve orders /sqlite --data 'SELECT item FROM orders'
    eventually '^apples$' serve web-7f8d9c4b5 /kv/get/default/cart
}

check_docker_objects() {
    is "$(cat "$SAMPLE/expected/docker")" docker_objects
    is 'exited 7' docker inspect exited --format '{{.State.Status}} {{.State.ExitCode}}'
    is $'error\noutput' sh -c 'docker logs exited 2>&1 | sort'

    eventually '^precious$' get --noproxy '*' http://127.0.0.1:8081/orders/1
    is "$FILES" docker exec server sh -ec "$DESCRIBE"
    is $'written\nanonymous' docker exec server sh -ec 'cat /layer /cache/file; test ! -e /etc/owned'
    is precious docker start --attach created
    is copied docker run --rm --pull never --mount "$BUSYBOX_BIND" built:1 sh -c 'cat /built'

    eventually '^opensesame blue$' "$KUBECTL" --namespace docker-swarm exec deployment/worker -- \
        sh -c 'cat /run/secrets/password /color | xargs'
}

check_scheduled_backups() {
    local line
    while read -r line; do eventually "${line//[{\}]/.}$" backup_times; done < "$SAMPLE/expected/backup-times"
    since 0.2.0 || return 0

    local repository=("$SAMPLE"/backups/*/ --passphrase-file "$SAMPLE/passphrase")
    bireme volume restore "${repository[@]}" files --namespace sample --to-name restored
    start_pod read-restored "$(linux_pod box:1 "[sh, -ec, '$DESCRIBE']" restored)"
    printed read-restored "$FILES"
}

check_objects
check_images
check_volumes
if since 0.1.2; then
    check_wasm_state
    check_docker_objects
    check_scheduled_backups
fi
