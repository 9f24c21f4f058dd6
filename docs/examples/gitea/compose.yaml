# Gitea with PostgreSQL, behind a login. ../../example.md explains this file.
services:
  web:
    image: gitea/gitea:1.25.5-rootless
    environment:
      GITEA__server__ROOT_URL: https://git.example.com/
      GITEA__server__SSH_DOMAIN: git.example.com
      GITEA__database__DB_TYPE: postgres
      GITEA__database__HOST: db:5432
      GITEA__database__NAME: gitea
      GITEA__database__USER: gitea
      GITEA__database__PASSWD__FILE: /run/secrets/git_db_password
      GITEA__security__SECRET_KEY__FILE: /run/secrets/git_secret_key
      GITEA__security__INSTALL_LOCK: 'true'
      GITEA__ui__DEFAULT_THEME: gitea-auto
      # Gitea takes the user's name from the login, and creates the account at the first visit.
      GITEA__security__REVERSE_PROXY_AUTHENTICATION_USER: X-Auth-Request-User
      GITEA__service__ENABLE_REVERSE_PROXY_AUTHENTICATION: 'true'
      GITEA__service__ENABLE_REVERSE_PROXY_AUTHENTICATION_API: 'true'
      GITEA__service__ENABLE_REVERSE_PROXY_AUTO_REGISTRATION: 'true'
    secrets: [git_db_password, git_secret_key]
    volumes:
      - files:/var/lib/gitea
      - config:/etc/gitea
    ports: ['2222:2222'] # git over SSH
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, 'http://127.0.0.1:3000/api/healthz']
      interval: 5s
      start_period: 2m
    depends_on:
      db: { condition: service_healthy }
    deploy:
      labels:
        mesh.route: git.example.com:3000
        mesh.route.middlewares: login
        traefik.http.middlewares.login.forwardauth.address: http://git_login:4180/
        traefik.http.middlewares.login.forwardauth.authResponseHeaders: X-Auth-Request-User,Authorization
        # A container that could call port 3000 could name itself as any user.
        mesh.callers: none

  db:
    image: postgres:17
    environment:
      POSTGRES_USER: gitea
      POSTGRES_PASSWORD_FILE: /run/secrets/git_db_password
    secrets: [git_db_password]
    volumes:
      - rows:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, gitea]
      interval: 5s
      start_period: 2m
    deploy:
      labels:
        mesh.callers: web:5432

  login:
    image: oauth2-proxy:7.15.1 # use the full name from its documentation
    command:
      - --config=/run/secrets/git_login
      - --cookie-secret-file=/run/secrets/git_cookie_secret
      - --cookie-samesite=lax
      - --htpasswd-file=/run/secrets/git_users
      - --http-address=0.0.0.0:4180
      - --reverse-proxy
      - --upstream=static://202
      - --set-xauthrequest
      - --skip-provider-button
      - --redirect-url=https://git.example.com/oauth2/callback
      - --whitelist-domain=git.example.com
    secrets: [git_login, git_cookie_secret, git_users]
    deploy:
      replicas: 2
      labels:
        mesh.route: git.example.com/oauth2:4180
        mesh.ignore-bypass: git.example.com/oauth2 # signing in needs no login
        mesh.callers: none

volumes:
  files:
  config:
  rows:

secrets:
  git_db_password: { external: true }
  git_secret_key: { external: true }
  git_cookie_secret: { external: true }
  git_login: { external: true }
  git_users: { external: true }
