scope: db
restapi: { listen: '0.0.0.0:8008' }
etcd3: { hosts: 'etcd1:2379,etcd2:2379,etcd3:2379' }

# Patroni reads this section only when it creates the database. Later, use `patronictl edit-config`.
bootstrap:
  initdb: [data-checksums]
  post_bootstrap: create-app
  dcs:
    # A silent primary is replaced after `ttl` seconds. 20 is the least that Patroni allows.
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    # A write is confirmed once a standby has it too. Without a standby, writes wait. With the mode
    # `quorum`, Patroni 4.0.7 let a restarted primary confirm writes alone.
    synchronous_mode: true
    synchronous_mode_strict: true
    # The primary goes on without etcd as long as it reaches all other members.
    failsafe_mode: true
    # An absent member can catch up within this time, and within `max_slot_wal_keep_size`.
    member_slots_ttl: 7d
    postgresql:
      use_pg_rewind: true
      parameters:
        max_slot_wal_keep_size: 4GB

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  pgpass: /dev/shm/pgpass
  use_unix_socket: true
  basebackup: { checkpoint: fast }
  authentication:
    superuser: { username: postgres }
    replication: { username: replicator }
  pg_hba:
    - local all postgres peer
    - host replication replicator all scram-sha-256
    - host all all all scram-sha-256
  parameters:
    unix_socket_directories: /run/postgresql
