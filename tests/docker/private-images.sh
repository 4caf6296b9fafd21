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
for image in "$REGISTRY"/{tenant,pulled,base}:1; do
    extend box "$image"
    docker push "$image"
    docker rmi "$image"
done
"$KUBECTL" create secret docker-registry login --docker-server "$REGISTRY" --docker-username tester --docker-password "$PASSWORD"
runs "$REGISTRY/tenant:1" IfNotPresent login

# Copies and extensions need the secret, even without the original.
docker create --name container "$REGISTRY/tenant:1"
docker tag "$REGISTRY/tenant:1" tagged:1
docker save --output tenant.tar tagged:1
bireme image import --name imported:1 tenant.tar
eventually Untagged docker rmi --force "$REGISTRY/tenant:1"
docker commit container committed:1
extend tagged:1 built:1
for image in "local.invalid/unnamed@$(field container .Image)" {tagged,imported,committed,built}:1; do is_private "$image"; done
docker tag built:1 "$REGISTRY/built:1"
outcome 'ErrImagePull|ImagePullBackOff' "$REGISTRY/built:1" IfNotPresent
runs built:1 Never login

# Docker's login is not for pods, but its user can share the image.
docker pull "$REGISTRY/pulled:1"
extend "$REGISTRY/base:1" shared:1
is_private "$REGISTRY/pulled:1"
is_private "$REGISTRY/base:1"
runs "$REGISTRY/pulled:1" IfNotPresent login
runs shared:1 Never
bireme image pull "$REGISTRY/base:1"
runs "$REGISTRY/base:1" Never
