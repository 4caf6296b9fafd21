# Which pods can run the images that Docker pulls with a login, or derives from a pod's private image.
count=0

# outcome REASON IMAGE POLICY [SECRET]: a new pod ends or waits for this reason.
outcome() {
    count=$((count + 1))
    bireme apply -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: pod-$count}
spec:
  restartPolicy: Never
  imagePullSecrets: [{name: ${4:-none}}]
  containers: [{name: main, image: "$2", imagePullPolicy: $3, command: ["true"]}]
END
    eventually "$1" bireme get pod "pod-$count" -o yaml
}
runs() { outcome 'reason: Completed' "$@"; bireme delete pod "pod-$count"; }
is_private() { outcome 'proper credentials' "$1" Never; bireme delete pod "pod-$count"; }
extend() { printf 'FROM %s\nRUN touch /%s\n' "$1" "${2##*/}" | docker build --quiet --tag "$2" -; }

# Three private images have a public base, and are only in the registry.
import_box
docker login "$REGISTRY" --username tester --password-stdin <<<"$PASSWORD"
for image in "$REGISTRY"/{tenant,pulled,service}:1; do
    extend box "$image"
    docker push "$image"
    docker rmi "$image"
done
"$KUBECTL" create secret docker-registry login --docker-server "$REGISTRY" --docker-username tester --docker-password "$PASSWORD"
runs "$REGISTRY/tenant:1" IfNotPresent login

# Copies need the secret, even without the original.
docker create --name container "$REGISTRY/tenant:1"
docker tag "$REGISTRY/tenant:1" tagged:1
docker save --output tenant.tar tagged:1
bireme image import --name imported:1 tenant.tar
eventually Untagged docker rmi --force "$REGISTRY/tenant:1"
for image in "local.invalid/unnamed@$(field container .Image)" {tagged,imported}:1; do is_private "$image"; done
docker tag tagged:1 "$REGISTRY/tagged:1"
outcome 'ErrImagePull|ImagePullBackOff' "$REGISTRY/tagged:1" IfNotPresent
runs tagged:1 Never login

# Images that the administrator preloads or builds are for all pods, which pipelines rely on.
docker pull "$REGISTRY/pulled:1"
extend tagged:1 built:1
runs "$REGISTRY/pulled:1" Never
runs built:1 Never

# The manager pulls the image of a service to look up its user. That login is only for the service.
docker swarm init
docker service create --detach --no-resolve-image --with-registry-auth --replicas 0 --user guest "$REGISTRY/service:1"
is_private "$REGISTRY/service:1"
