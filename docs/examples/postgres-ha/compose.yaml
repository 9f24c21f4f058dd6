# PostgreSQL on three machines, of which any one may fail. See README.md.
x-member: &member
  replicas: 3
  placement: { max_replicas_per_node: 1 }
  # The delay lets a member catch up before the next member stops.
  update_config: { order: stop-first, parallelism: 1, delay: 10s }
  rollback_config: { order: stop-first, parallelism: 1, delay: 10s }

services:
  # Records which member is the primary. It has no health check, because a task's name resolves
  # only once the task is healthy, and the members need the names to find each other.
  etcd:
    image: postgres-ha
    build: .
    command: [start-etcd]
    init: true
    hostname: 'etcd{{.Task.Slot}}'
    networks: [members]
    volumes: ['etcd:/data']
    deploy:
      <<: *member
      labels:
        mesh.callers: pg:2379
        mesh.drain: 0s
        mesh.backup: none

  pg:
    image: postgres-ha
    command: [start-patroni]
    init: true
    hostname: 'pg{{.Task.Slot}}'
    networks: [members]
    volumes: ['pg:/data']
    configs: [{ source: patroni, target: /etc/patroni.yaml }]
    secrets: [db_admin_password, db_replication_password, db_app_password]
    stop_grace_period: 1m
    # Parallel queries need more than Docker's 64 MB.
    shm_size: 1g
    # An update goes on only once the restarted member replicates. The retries last for an hour, because
    # a member may take long to copy the database, and a restart does not help a standby without a primary.
    healthcheck:
      test: [CMD, check-member]
      interval: 5s
      retries: 720
    deploy:
      <<: *member
      labels:
        mesh.callers: primary,replication:5432
        # Members need each other's names to choose a primary, and no standby is healthy before that.
        mesh.discovery: started
        # Database connections do not end by themselves, so waiting for them only delays the handover.
        mesh.drain: 0s
        # A backup of the files would pause the primary.
        mesh.backup.dump: on-primary pg_dump
        mesh.backup.verify: grep -q 'database dump complete'

  # Applications connect here. HAProxy passes each connection to the current primary.
  primary:
    image: postgres-ha
    command: [haproxy, -f, /etc/haproxy.cfg]
    init: true
    networks: [members, clients]
    configs: [{ source: haproxy, target: /etc/haproxy.cfg }]
    depends_on:
      pg: { condition: service_healthy }
    deploy:
      mode: global
      labels:
        mesh.callers: ${CALLERS:?name the callers of the database, such as stack/shop}
        mesh.drain: 1s

  # Fails if a standby has stopped streaming. meshd sends an alert for a job that fails.
  replication:
    image: postgres-ha
    command: [check-replication]
    init: true
    networks: [members]
    secrets: [db_admin_password]
    deploy:
      mode: replicated-job
      restart_policy: { condition: none }
      labels:
        mesh.job.schedule: '@every 5m'
        mesh.job.timeout: 4m

networks:
  members: { internal: true }
  clients: { internal: true }

# Each member has its own volume, such as db_pg-1.
volumes:
  etcd: { name: '{{.Service.Name}}-{{.Task.Slot}}' }
  pg: { name: '{{.Service.Name}}-{{.Task.Slot}}' }

configs:
  patroni: { file: patroni.yaml }
  haproxy: { file: haproxy.cfg }

secrets:
  db_admin_password: { external: true }
  db_replication_password: { external: true }
  db_app_password: { external: true }
