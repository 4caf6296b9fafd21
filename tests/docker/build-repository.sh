# One repository, from its source to a Compose service, an image and pods.
. "$SCENARIOS/build-prelude.sh"

project shop
printf 'FROM box\nCOPY index.html /www/\nCMD ["httpd", "-f", "-h", "/www"]\n' > Dockerfile
echo 'services: {web: {build: ., ports: ["127.0.0.1:8080:80"], stop_signal: KILL}}' > compose.yaml
cat > pod.yaml <<'END'
apiVersion: v1
kind: Pod
metadata: {name: shop}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: web, image: shop}]
END

echo first > index.html
docker compose up --build --detach
eventually '^first$' get http://127.0.0.1:8080
container=$(docker compose ps --quiet)
docker compose up --build --detach
is "$container" docker compose ps --quiet
docker compose down

# The name has the tag `latest`, and no registry is reachable.
runs() {
    "$KUBECTL" replace --force -f pod.yaml
    "$KUBECTL" wait --for condition=Ready pod/shop --timeout 180s
    is "$1" "$KUBECTL" exec shop -- wget -qO- 127.0.0.1
}
echo second > index.html
docker build -t shop .
runs second
echo third > index.html
bireme build
runs third

echo 'RUN --mount=type=secret,id=TOKEN wc -c < /run/secrets/TOKEN; exit 5' >> Dockerfile
TOKEN=12345678 refused '^8$' bireme build --secret id=TOKEN
refused 'non-zero code: 5 \(Dockerfile line 4\)' bireme build

project bake
cp "$SCENARIOS/../../samples/fixtures/hello-module.wasm" app.wasm
printf 'FROM scratch\nCOPY app.wasm /\n' > base.Dockerfile
printf 'FROM base\nENTRYPOINT ["/app.wasm"]\n' > Dockerfile
cat > docker-bake.hcl <<'END'
target "base" { dockerfile = "base.Dockerfile" }
target "default" {
  contexts = { base = "target:base" }
  tags = ["component"]
}
END
docker buildx bake --set '*.platform=wasi/wasm'
exits 3 docker run --rm component
