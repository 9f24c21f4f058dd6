# Keeps a floating IP of Hetzner Cloud assigned to a node that runs. See README.md.
services:
  claim:
    image: cloud-address
    build: .
    command: [claim-once, assign-hetzner-ip]
    init: true
    environment:
      NODE: '{{.Node.Hostname}}'
      API: ${HETZNER_API:-https://api.hetzner.cloud/v1}
      FLOATING_IP_ID: ${FLOATING_IP_ID:?give the numeric id of the floating IP}
    secrets: [hetzner_token]
    deploy:
      # Longer than a claim may take, so that a deploy fails if the claim does.
      update_config: { monitor: 25s }
      restart_policy: { delay: 2s }
      labels:
        mesh.callers: none

secrets:
  hetzner_token: { external: true }
