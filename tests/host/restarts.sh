# The steps of the scenarios `reboot` and `power_cut`, between which the guest restarts.

# Everything must return by itself, so this only waits.
check_return() {
    eventually '^active$' systemctl is-active bireme
    for name in web client published; do eventually . pgrep -f "serve $name\$"; done
    ready pod/web-0 pod/client-0
    check_pod_network
    eventually '^published$' get 127.0.0.1:8080
}

before_reboot() {
    ufw allow 22/tcp >/dev/null
    ufw --force enable >/dev/null
    systemctl enable --quiet ufw docker
    mkdir -p /var/tmp/marks
    kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: Pod, metadata: {name: graceful}, spec: {volumes: [{name: marks, hostPath: {path: /var/tmp/marks}}],
  containers: [{name: main, image: box, imagePullPolicy: Never, volumeMounts: [{name: marks, mountPath: /marks}],
    command: [sh, -c, 'trap "echo stopped >/marks/mark; exit" TERM; touch /marks/started; sleep 100000 & wait']}]}}
END
    eventually started ls /var/tmp/marks
}

after_reboot() {
    is stopped cat /var/tmp/marks/mark
    has 'Status: active' ufw status
    check_return
    kubectl delete pod graceful --now >/dev/null
    ufw --force reset >/dev/null
    systemctl disable --quiet ufw docker
}

sql() { psql --host "$(value service/database .spec.clusterIP)" --username postgres --no-align --tuples-only "$@"; }
store() { echo "http://$(value service/counter .spec.clusterIP)/kv/$1/default/count"; }

prepare_writes() {
    import_system
    bireme image import --name counter:1 storage-http.wasm >/dev/null
    local programs user
    programs=$(echo /usr/lib/postgresql/*/bin) user=$(id -u postgres)
    kubectl apply -f - >/dev/null <<END
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: database}, spec: {selector: {matchLabels: {app: database}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}],
  template: {metadata: {labels: {app: database}}, spec: {securityContext: {runAsUser: $user}, volumes: [$USR_VOLUME],
    containers: [{name: main, image: system, imagePullPolicy: Never, env: [{name: PGDATA, value: /data/postgresql}],
      volumeMounts: [$USR_MOUNT, {name: data, mountPath: /data}], command: [sh, -c,
        '[ -e \$PGDATA ] || { $programs/initdb --auth trust && echo host all all all trust >>\$PGDATA/pg_hba.conf && sync; };
         exec $programs/postgres -h "*" -k ""']}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: database}, spec: {selector: {app: database}, ports: [{port: 5432}]}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: counter}, spec: {selector: {matchLabels: {app: counter}},
  template: {metadata: {labels: {app: counter}, annotations: {wasm.bireme.dev/key-value.app: default}},
    spec: {containers: [{name: app, image: 'counter:1', ports: [{containerPort: 8080}]}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: counter}, spec: {selector: {app: counter}, ports: [{port: 80, targetPort: 8080}]}}
END
    eventually CREATE sql --command 'CREATE TABLE records (number int)'
    eventually '^[0-9]+$' get --fail "$(store increment)"
}

# Prints a line for each write that was acknowledged.
write_until_stopped() {
    local url host
    url=$(store increment) host=$(value service/database .spec.clusterIP)
    kubectl proxy --port 8001 >/dev/null &
    eventually ok get 127.0.0.1:8001/livez

    for ((number = 1; ; number++)); do
        get --fail --json "{\"metadata\": {\"name\": \"record-$number\"}}" 127.0.0.1:8001/api/v1/namespaces/default/configmaps >/dev/null &&
            echo "api $number"
    done &
    while true; do count=$(get --fail "$url") && echo "store $count"; done &
    for ((number = 1; ; number++)); do
        psql --host "$host" --username postgres --quiet --command "INSERT INTO records VALUES ($number)" && echo "database $number"
    done
}

check_writes() {
    acknowledged() { sed -n "s/^$1 //p" acknowledged; }
    # Prints the acknowledged numbers that the standard input lacks.
    missing() { comm -23 <(acknowledged "$1" | sort) <(sort); }

    check_return
    is '' missing api < <(kubectl get configmaps -o name | sed 's|configmap/record-||')
    eventually . sql --command 'SELECT 1'
    is '' missing database < <(sql --command 'SELECT number FROM records')
    eventually '^[0-9]+$' get --fail "$(store get)"
    [ "$(get "$(store get)")" -ge "$(acknowledged store | tail -n 1)" ] || fail "the default store has lost writes"
    echo "acknowledged and found:" $(cut -d' ' -f1 acknowledged | sort | uniq -c)
}
