# Two sites and a follower, to try docs/operating/standby.md. Each site is one container with a cluster of three nodes.
# Build the image first (`docker compose build` in the root of the repository). Then, in this directory:
#
#   docker compose -f standby.yml up -d       east on 6379 and west on 6479; their consoles on 8379 and 8479
#   docker compose -f standby.yml kill east
#   docker compose -f standby.yml exec west /rivermark promote

x-container: &container
  image: ${RIVERMARK_IMAGE:-rivermark}
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A resync saves its files here.
  working_dir: /data

services:
  east:
    <<: *container
    command: ["dev"]
    volumes: ["east:/data"]
    ports:
      - 127.0.0.1:${RIVERMARK_PORT_EAST:-6379}:6379
      - 127.0.0.1:${RIVERMARK_HTTP_PORT_EAST:-8379}:8379

  west:
    <<: *container
    command: ["dev"]
    volumes: ["west:/data"]
    ports:
      - 127.0.0.1:${RIVERMARK_PORT_WEST:-6479}:6379
      - 127.0.0.1:${RIVERMARK_HTTP_PORT_WEST:-8479}:8379

  follower:
    <<: *container
    command: ["import", "redis://east:6379", "--to", "west:6379", "--standby", "--users", "--default-policies"]
    restart: unless-stopped
    depends_on:
      east: { condition: service_healthy }
      west: { condition: service_healthy }
    # The status of west tells whether the follower works.
    healthcheck: { disable: true }
    volumes: ["follower:/data"]

volumes:
  east:
  west:
  follower:
