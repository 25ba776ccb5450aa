# Three nodes, a backend, and the route /hello to it (docs/src/operate/compose.md). In this directory:
#
#     echo "TROOP_CLUSTER_SECRET=$(openssl rand -hex 32)" >.env
#     docker compose up --detach
#     curl -i localhost:8000/hello
name: troop

x-troop: &troop
  image: ${IMAGE:-localhost/troop}
  pull_policy: never # troop-0 builds it
  stop_grace_period: 60s # for open requests

x-cluster: &cluster
  TROOP_CLUSTER_SECRET: ${TROOP_CLUSTER_SECRET:?write it into .env, as the top of compose.yaml shows}
  TROOP_JOIN: troop-0:7443, troop-1:7443, troop-2:7443

services:
  troop-0:
    <<: *troop
    hostname: troop-0
    build:
      context: ../../..
      dockerfile: node/package/Containerfile
    environment:
      <<: *cluster
      TROOP_ADVERTISE: troop-0:7443
      # Applied only while the cluster has no configuration.
      TROOP_DECLARATIVE_CONFIG_STRING: |
        _format_version: "3.0"
        services:
          - name: backend
            url: http://backend:8000
            routes: [{name: hello, paths: [/hello]}]
    volumes: ["data-0:/var/lib/troop"]
    ports: ["${PROXY_PORT:-8000}:8000", "${TLS_PORT:-8443}:8443"] # or a load balancer before all three
    depends_on: [backend]
  troop-1:
    <<: *troop
    hostname: troop-1
    environment: { <<: *cluster, TROOP_ADVERTISE: "troop-1:7443" }
    volumes: ["data-1:/var/lib/troop"]
  troop-2:
    <<: *troop
    hostname: troop-2
    environment: { <<: *cluster, TROOP_ADVERTISE: "troop-2:7443" }
    volumes: ["data-2:/var/lib/troop"]

  # Replace it with your application. This is troop's echo service, which needs no second image.
  backend:
    <<: *troop
    environment:
      TROOP_DECLARATIVE_CONFIG_STRING: |
        _format_version: "3.0"
        services: [{name: echo, url: "http://echo.troop.internal", routes: [{name: all, paths: [/]}]}]

volumes: { data-0: {}, data-1: {}, data-2: {} }
