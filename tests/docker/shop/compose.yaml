services:
  db:
    image: box
    command: sh -c 'sleep 0.3; exec serve "$$(cat /run/secrets/password /greeting)"'
    secrets: [password]
    configs: [greeting]
    networks: [back]
    volumes: ["data:/data"]
    healthcheck: { test: wget -qO- 127.0.0.1, interval: 100ms, retries: 1000 }
  web:
    image: box
    command: sh -c 'exec serve "$$(wget -qO- db)"'
    depends_on: { db: { condition: service_healthy } }
    networks: [front, back]
    ports: ["127.0.0.1::80"]
    develop:
      watch: [{ action: sync, path: ./site, target: /tmp/site }]
  component:
    image: ${WASM_SERVER}
    networks: [front]
  client:
    image: box
    profiles: [tools]
    networks: [front]
networks:
  front:
  back: { internal: true }
volumes:
  data:
secrets:
  password: { environment: PASSWORD }
configs:
  greeting: { content: " and hello" }
