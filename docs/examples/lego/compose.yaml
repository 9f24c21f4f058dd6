# Renews a certificate through any DNS provider of lego, and gives it to the edge. See README.md.
services:
  renew:
    # lego 5 has other commands and folders.
    image: goacme/lego:v4.35.2
    entrypoint: [sh, /renew.sh]
    command:
      - --accept-tos
      - --email=ops@example.com
      - --dns=digitalocean
      - --domains=example.com
      - --domains=*.example.com
    environment:
      DO_AUTH_TOKEN_FILE: /run/secrets/dns_token
    secrets: [dns_token]
    configs: [{ source: renew, target: /renew.sh }]
    working_dir: /data
    volumes:
      - data:/data
    deploy:
      mode: replicated-job
      placement: { constraints: [node.role == manager] }
      restart_policy: { condition: on-failure, max_attempts: 1 }
      labels:
        mesh.job.schedule: '17 3 * * *'
        mesh.job.timeout: 45m

  upload:
    image: curlimages/curl:8.11.1
    entrypoint: [sh, /upload.sh]
    command: [/var/run/docker.sock]
    user: '0'
    configs: [{ source: upload, target: /upload.sh }]
    working_dir: /data
    volumes:
      - data:/data:ro
      # In a task, this socket has meshd's API.
      - /var/run/docker.sock:/var/run/docker.sock
    deploy:
      mode: replicated-job
      placement: { constraints: [node.role == manager] }
      restart_policy: { condition: on-failure, max_attempts: 3 }
      labels:
        mesh.job.schedule: '17 4 * * *'
        mesh.job.timeout: 5m

volumes:
  data:

configs:
  renew: { file: renew.sh }
  upload: { file: upload.sh }

secrets:
  dns_token: { external: true }
