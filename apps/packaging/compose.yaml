# Three hosts of the counter. docs/operate/deployment.md builds the image, and creates secret.env.
#
# The hosts wait until you run `docker compose exec h1 counter init` once. No service may run that
# command: each `up` would repeat it, and found an empty cluster after the loss of the volumes.
name: counter

x-host: &host
  image: paxos-counter
  env_file: secret.env
  environment:
    # Each host takes the entry with its `hostname`.
    PAXOS_PEERS: h1:7400,h2:7400,h3:7400
    PAXOS_HTTP: 0.0.0.0:8400
    # The name by which this machine calls the published ports.
    PAXOS_NAMES: localhost
  restart: unless-stopped
  stop_grace_period: 30s
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Each member needs its own name and volume, so these are three services, not three replicas of one.
services:
  h1:
    <<: *host
    hostname: h1
    volumes: ["h1:/var/lib/paxos"]
    ports: ["127.0.0.1:8401:8400"]
  h2:
    <<: *host
    hostname: h2
    volumes: ["h2:/var/lib/paxos"]
    ports: ["127.0.0.1:8402:8400"]
  h3:
    <<: *host
    hostname: h3
    volumes: ["h3:/var/lib/paxos"]
    ports: ["127.0.0.1:8403:8400"]

volumes:
  h1:
  h2:
  h3:
