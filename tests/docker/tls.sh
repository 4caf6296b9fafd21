remote() { docker --host "tcp://localhost:$PORT" "$@"; }
trusting=(--tlsverify --tlscacert "$KEYS/ca.pem")

import_box
is piped remote "${trusting[@]}" --tlscert "$KEYS/client.pem" --tlskey "$KEYS/client.key" run --rm -i box cat <<<piped
refused . remote "${trusting[@]}" ps
refused . remote "${trusting[@]}" --tlscert "$KEYS/stranger.pem" --tlskey "$KEYS/stranger.key" ps
refused . remote ps
is "660 nogroup" stat --format '%a %G' "${DOCKER_HOST#unix://}"
