import_box
cp "$SCENARIOS/shop/compose.yaml" .
mkdir site
export COMPOSE_PROJECT_NAME=shop PASSWORD=secret

docker compose up --detach --wait
is $'component\ndb\nweb' docker compose ps --services
site=http://$(docker compose port web 80)
eventually '^secret and hello$' get "$site"
eventually . docker compose run --rm --no-TTY client wget -qO- component:8080
refused 'bad address' docker compose run --rm --no-TTY client wget -qO- db

before=$(docker compose ps --quiet)
docker compose up --detach --wait
is "$before" docker compose ps --quiet

docker compose watch --no-up > watch.log 2>&1 &
trap "kill $! 2>/dev/null" EXIT
eventually 'Watch enabled' cat watch.log
echo synced > site/page
eventually '^synced$' get "$site/site/page"
kill $! && trap - EXIT

docker compose down --volumes
is "" docker ps -aq
is "" docker volume ls --quiet
is "" docker network ls --quiet --filter type=custom
