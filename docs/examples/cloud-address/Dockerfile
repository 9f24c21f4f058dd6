FROM debian:13-slim

RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      ca-certificates curl jq knot-dnsutils \
 && rm -rf /var/lib/apt/lists/*

COPY bin/ /usr/local/bin/
RUN chmod 755 /usr/local/bin/*
USER nobody
