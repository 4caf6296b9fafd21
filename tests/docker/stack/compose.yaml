x-quick: &quick
  image: box
  stop_grace_period: 1s

services:
  main_db:
    <<: *quick
    command: sh -c 'echo started >> /data/log; exec serve "$$(cat /run/secrets/password /greeting)"'
    user: guest
    secrets: [password]
    configs: [greeting]
    networks: [back]
    volumes: ["data:/data"]
    healthcheck: { test: wget -qO- 127.0.0.1, interval: 1s, retries: 1000 }
    sysctls: { net.ipv4.ip_unprivileged_port_start: 0 }
  web:
    <<: *quick
    command: sh -c 'until text=$$(timeout 1 wget -qO- main_db); do sleep 0.1; done; echo up; exec serve "$$text $$VERSION"'
    environment: [VERSION=1]
    networks: [front, back]
    ports: ["8080:80"]
    deploy:
      update_config: { monitor: 1ms }
      placement: { constraints: [node.role == manager] }
  component:
    image: component:1
    labels: { wasm.bireme.dev/concurrency: 2 }
    networks: [front]
  agent:
    <<: *quick
    command: serve agent
    networks: [front]
    deploy: { mode: global }
networks:
  front:
  back: { internal: true }
volumes:
  data:
secrets:
  password: { file: password }
configs:
  greeting: { file: greeting }
