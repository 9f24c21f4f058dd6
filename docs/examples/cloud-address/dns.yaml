# Keeps a DNS record pointed at a node that runs. See README.md.
services:
  claim:
    image: cloud-address
    build: .
    command: [claim-once, set-dns-record]
    init: true
    environment:
      NODE: '{{.Node.Hostname}}'
      DNS_SERVER: ${DNS_SERVER:?name the primary name server of the zone}
      ZONE: ${ZONE:?name the zone, such as example.com}
      RECORD: ${RECORD:?name the record, such as www.example.com}
      ADDRESSES: ${ADDRESSES:?list the public addresses, such as n1=203.0.113.1 n2=203.0.113.2}
    secrets: [dns_key]
    deploy:
      # Longer than a claim may take, so that a deploy fails if the claim does.
      update_config: { monitor: 25s }
      restart_policy: { delay: 2s }
      labels:
        mesh.callers: none

secrets:
  dns_key: { external: true }
