# Required signatures. In the registry $R, `open/` is exempt, and `early` was pulled before there was a rule.

UNSIGNED='no trusted key has signed'
UNVERIFIED='this node has not verified one'

# Pulls, also through a mirror. The digest that the tag names must be signed, even if that is an index.
is signed docker run --rm --quiet "$R/signed:1"
is signed-index docker run --rm --quiet "$R/signed-index:1"
is mirrored docker run --rm --quiet 127.0.0.1:1/mirrored:1
refused "$UNSIGNED" docker run --rm "$R/unsigned:1"
refused "$UNSIGNED" docker pull "$R/unsigned-index:1"
refused "$UNSIGNED" bireme image pull "$R/unsigned:1"
refused 'a signature is required' docker pull 127.0.0.1:1/unsigned:1

# An image and a container that were here before the rule.
refused "$UNVERIFIED" docker run --rm "$R/early:1"
refused "$UNVERIFIED" docker run --rm "$EARLY"
refused "$UNVERIFIED" docker start early

# A new name brings its own rule, and a container outlives the name of its image.
is open/app docker run --name open --quiet "$R/open/app:1"
docker tag "$R/open/app:1" "$R/tagged:1"
refused "$UNVERIFIED" docker run --rm "$R/tagged:1"
docker tag "$R/signed:1" "$R/renamed:1"
is signed docker run --rm "$R/renamed:1"
docker rmi --force "$R/open/app:1"
is open/app docker start --attach open

# Images that are created on the node.
docker commit open "$R/committed:1"
docker export open | docker import - "$R/imported:1"
docker save --output saved.tar "$R/committed:1"
docker tag "$R/committed:1" "$R/open/committed:1"
docker rmi "$R/committed:1"
docker load --input saved.tar

mkdir context
build() { printf '%b\n' "$1" > context/Dockerfile; DOCKER_BUILDKIT=0 docker build "${@:2}" context; }
build "FROM $R/signed:1\nRUN echo > /file" --tag "$R/built:1" --tag "$R/open/built:1"
is signed docker run --rm "$R/open/built:1"
for name in committed imported built; do
    refused "$UNVERIFIED" docker run --rm "$R/$name:1" /bin/sh -c true
done

# The inputs of builds.
refused "$UNSIGNED" build "FROM $R/early:1"
refused "$UNSIGNED" build "FROM --platform=linux/s390x $R/unsigned:1"
refused "$UNSIGNED" build "FROM $R/signed:1\nCOPY --from=$R/early:1 /bin/sh /copied"
has 'without the cache .*verify' build "FROM $R/signed:1" --cache-from "$R/unsigned:1"
