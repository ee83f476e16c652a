# Three brokers on one machine: docker compose -f deploy/compose.yaml up --wait
# Clients on the machine use localhost:19092,localhost:29092,localhost:39092. Clients in this network use broker-1:9092 and so on.
name: tautolog

x-broker: &broker
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, python, -c, "import urllib.request; urllib.request.urlopen('http://127.0.0.1:9404/ready')"]
    interval: 10s
    start_period: 60s

x-configs: &configs
  CLUSTER_ID: tautolog-compose
  KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: broker-1:9093,broker-2:9093,broker-3:9093
  KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_METRICS: 0.0.0.0:9404

services:
  broker-1:
    <<: *broker
    environment:
      <<: *configs
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-1:9092,HOST://localhost:19092
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["broker-1:/var/lib/kafka/data"]

  broker-2:
    <<: *broker
    environment:
      <<: *configs
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-2:9092,HOST://localhost:29092
    ports: ["127.0.0.1:29092:9094"]
    volumes: ["broker-2:/var/lib/kafka/data"]

  broker-3:
    <<: *broker
    environment:
      <<: *configs
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-3:9092,HOST://localhost:39092
    ports: ["127.0.0.1:39092:9094"]
    volumes: ["broker-3:/var/lib/kafka/data"]

volumes:
  broker-1:
  broker-2:
  broker-3:
