# Three controllers and three storage nodes. Records survive `compose down`; `compose down --volumes` deletes them.
#
#   podman compose -f deploy/container/compose.yaml up -d
#   podman compose -f deploy/container/compose.yaml exec spu-1 /usr/bin/plimsoll topic create hello --replicas 3
#
# Kafka clients in the same network connect to spu-1:9092, and those on the host to 127.0.0.1:19091.
x-server: &server
  image: plimsoll
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  environment: &environment
    PLIMSOLL_CONTROLLER: "1@controller-1:7001,2@controller-2:7001,3@controller-3:7001"
    # Metrics for a Prometheus in the same network; the port is not published.
    PLIMSOLL_HTTP_LISTEN: "0.0.0.0:7201"
    PLIMSOLL_KAFKA_LISTEN: "0.0.0.0:9092"

services:
  controller-1:
    <<: *server
    command: [controller, run, --id, "1", --data-dir, /var/lib/plimsoll, --listen, "0.0.0.0:7001", --bootstrap]
    volumes: ["controller-1:/var/lib/plimsoll"]
  controller-2:
    <<: *server
    command: [controller, run, --id, "2", --data-dir, /var/lib/plimsoll, --listen, "0.0.0.0:7001", --bootstrap]
    volumes: ["controller-2:/var/lib/plimsoll"]
  controller-3:
    <<: *server
    command: [controller, run, --id, "3", --data-dir, /var/lib/plimsoll, --listen, "0.0.0.0:7001", --bootstrap]
    volumes: ["controller-3:/var/lib/plimsoll"]
  spu-1:
    <<: *server
    command: [spu, run, --id, "1", --data-dir, /var/lib/plimsoll, --listen, "0.0.0.0:7011", --advertise, "spu-1:7011"]
    environment:
      <<: *environment
      PLIMSOLL_KAFKA_ADVERTISE: "spu-1:9092"
      PLIMSOLL_KAFKA_LISTENER: "name=host listen=0.0.0.0:9094 advertise=127.0.0.1:19091"
    ports: ["127.0.0.1:19091:9094"]
    volumes: ["spu-1:/var/lib/plimsoll"]
  spu-2:
    <<: *server
    command: [spu, run, --id, "2", --data-dir, /var/lib/plimsoll, --listen, "0.0.0.0:7011", --advertise, "spu-2:7011"]
    environment:
      <<: *environment
      PLIMSOLL_KAFKA_ADVERTISE: "spu-2:9092"
      PLIMSOLL_KAFKA_LISTENER: "name=host listen=0.0.0.0:9094 advertise=127.0.0.1:19092"
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["spu-2:/var/lib/plimsoll"]
  spu-3:
    <<: *server
    command: [spu, run, --id, "3", --data-dir, /var/lib/plimsoll, --listen, "0.0.0.0:7011", --advertise, "spu-3:7011"]
    environment:
      <<: *environment
      PLIMSOLL_KAFKA_ADVERTISE: "spu-3:9092"
      PLIMSOLL_KAFKA_LISTENER: "name=host listen=0.0.0.0:9094 advertise=127.0.0.1:19093"
    ports: ["127.0.0.1:19093:9094"]
    volumes: ["spu-3:/var/lib/plimsoll"]

volumes:
  controller-1:
  controller-2:
  controller-3:
  spu-1:
  spu-2:
  spu-3:
