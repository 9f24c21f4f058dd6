FROM debian:13-slim

# Patroni creates the database, so the package must not create its own.
RUN mkdir /etc/postgresql-common \
 && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      postgresql-17 patroni python3-etcd python3-psycopg2 etcd-server etcd-client haproxy curl \
 && rm -rf /var/lib/apt/lists/*

# The volumes outlive the image, so their owner has a fixed id.
RUN usermod --uid 5432 postgres && install -d -o postgres -m 700 /data /run/postgresql

COPY bin/ /usr/local/bin/
RUN chmod 755 /usr/local/bin/*
ENV PATH=/usr/lib/postgresql/17/bin:$PATH LANG=C.UTF-8 PATRONICTL_CONFIG_FILE=/etc/patroni.yaml
USER postgres
