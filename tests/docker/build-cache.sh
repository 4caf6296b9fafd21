# Outputs, the cache, and builds that run at the same time or end early.
. "$SCENARIOS/build-prelude.sh"
docker login "$REGISTRY" -u tester --password-stdin <<< "$PASSWORD"

project outputs
echo source > file
export SOURCE_DATE_EPOCH=1700000000
build -t app --cache-to "type=registry,ref=$REGISTRY/cache,mode=max" <<'END'
FROM box AS maker
COPY file /
RUN mkdir /out; cp /file /out/; touch /out/empty; ln -s file /out/link
FROM scratch
COPY --from=maker /out /
END
unset SOURCE_DATE_EPOCH
first=$(field app .Id)
docker build -o directory -o type=tar,dest=../files.tar -o type=oci,dest=../layout.tar .
is 'empty file link source' sh -c 'echo $(ls directory; cat directory/link)'
is 'empty file link' sh -c 'tar -tf ../files.tar | xargs'
has '"Os": "linux"' skopeo inspect oci-archive:../layout.tar

# Without the cache, and with other times of the files, the digest is the same.
has 'Total:.*[1-9]' docker builder prune --all --force
is 0 sh -c 'docker system df --format "{{.Type}} {{.TotalCount}}" | sed -n "s/Build Cache //p"'
touch file
cached 0 -t app --build-arg SOURCE_DATE_EPOCH=1700000000
is "$first" field app .Id
docker rmi app; docker builder prune --all --force
cached 3 -t app --build-arg SOURCE_DATE_EPOCH=1700000000 --cache-from "$REGISTRY/cache"
is "$first" field app .Id
has 'without the cache' docker build --progress plain --cache-from "$REGISTRY/missing" .

# The same with a directory of the client, in which a damaged layer is not used.
local_cache=(--build-arg SOURCE_DATE_EPOCH=1700000000 --cache-from 'type=local,src=../local cache')
cached 3 "${local_cache[@]}" --cache-to 'type=local,dest=../local cache,mode=max'
docker rmi app; docker builder prune --all --force
cached 3 -t app "${local_cache[@]}"
is "$first" field app .Id
docker rmi app; docker builder prune --all --force
for blob in ../local\ cache/blobs/sha256/*; do ! gzip -t "$blob" 2>/dev/null || truncate -s -1 "$blob"; done
has 'is damaged' docker build --progress plain "${local_cache[@]}" .

docker build --metadata-file ../metadata -o "type=moby,name=$REGISTRY/untagged,push-by-digest=true,name-canonical=true,push=true" .
docker pull "$REGISTRY/untagged@$(grep -oP '"containerimage.digest": *"\K[^"]+' ../metadata)"
refused 'not found|unknown' docker pull "$REGISTRY/untagged"
refused 'docker buildx create --use --driver docker-container' docker build --provenance true .

project platforms
build --platform linux/amd64,linux/arm64 -t "$REGISTRY/multi" --push <<'END'
FROM --platform=$BUILDPLATFORM box AS maker
ARG TARGETARCH
RUN echo $TARGETARCH > /architecture
FROM scratch
COPY --from=maker /architecture /
END
build --platform linux/arm64 -o copied <<< "FROM $REGISTRY/multi"
is arm64 cat copied/architecture

project together
printf 'FROM box\nRUN sleep 1; cat /proc/sys/kernel/random/uuid > /id\n' > Dockerfile
docker build -t one . & docker build -t two .; wait $!
is "$(field one .Id)" field two .Id

# Each stage waits for the other, so they must run at the same time.
build <<'END'
FROM box AS left
RUN --mount=type=cache,target=/meet touch /meet/left; until [ -e /meet/right ]; do sleep 0.05; done
FROM box
RUN --mount=type=cache,target=/meet touch /meet/right; until [ -e /meet/left ]; do sleep 0.05; done
COPY --from=left /etc/passwd /
END

printf 'FROM box\nRUN echo begun $((40 + 2)); exec sleep 98765\n' > Dockerfile
for buildkit in 1 0; do
    # The background job may open the log late, so the last round's must be gone.
    : > log
    DOCKER_BUILDKIT=$buildkit BUILDKIT_PROGRESS=plain env --default-signal=INT setsid docker build . > log 2>&1 &
    eventually 'begun 42' cat log
    kill -INT -- "-$!"
    ! wait $! || fail "the interrupted build has succeeded: $(cat log)"
    eventually '^0$' sh -c 'pgrep -cf "^sleep 98765" || true'
done
is_clean

# The limit is 8 MiB.
for round in 1 2 3; do build <<< $'FROM box\nRUN head -c 1500000 /dev/urandom > /'$round; done
eventually '^2$' sh -c 'docker buildx du --verbose | grep -c urandom'

project classic
export DOCKER_BUILDKIT=0
printf 'FROM box\nRUN --mount=type=tmpfs,target=/m <<EOF\necho classic > /file\nEOF\n' > Dockerfile
has '^Successfully tagged classic:latest' docker build -t classic .
has 'Using cache' docker build -t classic .
is classic inside classic 'cat /file'
has '"id":"moby.image.id"' api '/build?version=2' --data-binary @<(tar -c Dockerfile)
echo 'FROM box' > ../Outside
has '^Successfully built' docker build -f ../Outside .
refused 'returned a non-zero code: 4 \(Dockerfile line 2\)' docker build - <<< $'FROM box\nRUN exit 4'
refused 'cgroup-parent' docker build --cgroup-parent other .
tar -cf ../escape.tar Dockerfile -P --transform 's,^log,../log,' -C ../together log
has 'leads out' api /build --data-binary @../escape.tar

mount -t tmpfs -o size=1m full "$ENGINE_DATA/build/tmp"
trap 'umount --lazy "$ENGINE_DATA/build/tmp"' EXIT
head -c 2000000 /dev/urandom > large
refused 'No space left' docker build .
DOCKER_BUILDKIT=1 refused 'No space left' build <<< $'FROM box\nCOPY large /'
is_clean
