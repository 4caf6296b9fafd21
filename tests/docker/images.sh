import_box

# Another platform, or a name that looks like an ID, does not select an image.
id=$(field box .Id)
has 'not for the platform' docker rmi --force --platform linux/s390x box
for command in 'image inspect' history 'save --output other.tar' push; do
    refused 'not for the platform linux/s390x' docker $command --platform linux/s390x box
done
tar -C root -c etc | docker import - "$id"
is "$id" field "$id" .Id
docker rmi --force --platform "linux/$(field box .Architecture)" "library/$id"
is "[box@$id] $id" field box '.RepoDigests}} {{.Descriptor.Digest'
docker run --rm --pull never "box@$id" true

# A registry that demands a password.
refused 'unauthorized' docker login "$REGISTRY" --username tester --password wrong
docker tag box "$REGISTRY/team/box:1"
refused . docker push "$REGISTRY/team/box:1"
docker login "$REGISTRY" --username tester --password-stdin <<<"$PASSWORD"
has 'digest: sha256:[0-9a-f]{64} size: [1-9][0-9]{2}$' docker push "$REGISTRY/team/box:1"

docker save --output box.tar box
docker rmi box "$REGISTRY/team/box:1"
is "" docker images --quiet
has 'Downloaded newer image' docker pull "$REGISTRY/team/box:1"
has 'up to date' docker pull "$REGISTRY/team/box:1"
refused 'not found' docker pull "$REGISTRY/team/box:2"
is 'Loaded image: box:latest' docker load --input box.tar
refused . docker load --input root/etc/passwd
has 'Imported from' docker history box

docker create --name user box
docker rmi "$REGISTRY/team/box:1"
refused 'must be forced' docker rmi box

# Pods run the same images, and containers reach their Services.
bireme apply -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: pod, labels: {app: pod}}
spec: {containers: [{name: main, image: box, imagePullPolicy: Never, command: [serve, from-pod]}]}
---
apiVersion: v1
kind: Service
metadata: {name: pod}
spec: {selector: {app: pod}, ports: [{port: 80}]}
END
eventually from-pod docker run --rm --init box timeout 3 wget -qO- pod.default.svc.cluster.local

# Otherwise neither reaches the other.
pod=$("$KUBECTL" get pod pod -o jsonpath={.status.podIP})
exits 143 docker run --rm --init box timeout 1 wget -qO- "$pod"
docker run -d --name web box serve web
eventually '^web$' get "$(field web .NetworkSettings.Networks.bridge.IPAddress)"
exits 143 "$KUBECTL" exec pod -- timeout 1 wget -qO- "$(field web .NetworkSettings.Networks.bridge.IPAddress)"
docker kill web

docker system prune --all --force
is "" docker ps -aq
is box:latest docker images --format '{{.Repository}}:{{.Tag}}'
has '1/1' bireme get pod pod

# Wasm needs no flag.
has . docker run --rm "$WASM_COMMAND"
docker run -d --name component -p 127.0.0.1::8080 "$WASM_SERVER"
eventually . get --fail "http://$(docker port component 8080)/"
refused 'privileged for Wasm' docker run --rm --privileged "$WASM_COMMAND"
docker rm --force component
