// Projects with the kinds of mounts that Nextcloud, Mattermost and NetBox have, and images that stand in
// for theirs. Each site counts its visits in PostgreSQL and in a file.
import { randomBytes } from 'node:crypto'
import { chmodSync, chownSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { ImageContents } from '#test/support/docker/program-image.ts'
import { postgresDataDir, postgresImage } from '#test/support/volumes/postgres-image.ts'

/** As the public image does, it takes its folder over as root, and otherwise needs to own it. */
const databaseEntrypoint = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  chown postgres "$PGDATA"
  exec su -p postgres -c "exec $0"
fi
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --no-locale -U postgres
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  echo 'create table visits (id int)' | postgres --single postgres
fi
exec postgres -h '*' -k /tmp
`

/** Answers with the number of visits in the database and in the file. It needs all its services. */
const visitScript = `#!/bin/sh -e
for host in $NEEDS; do nc -w 2 $host 6379 </dev/null >/dev/null; done
rows=$(psql -h db -U postgres -qAt -c 'insert into visits values (1)' -c 'select count(*) from visits')
echo >>$UPLOADS/visits
printf 'Content-Type: text/plain\\r\\n\\r\\n%s %s' $rows $(wc -l <$UPLOADS/visits)
`

function siteImage(): ImageContents {
  const image = postgresImage('#!/bin/sh\nexec httpd -f -p 8080 -h /www\n', {})
  return { ...image, files: { ...image.files, '/www/cgi-bin/visit': visitScript } }
}

const withVolume = (image: ImageContents, path: string): ImageContents => ({
  ...image,
  changes: [...(image.changes ?? []), `VOLUME ${path}`],
})

/** The images by their tags. */
export const images = (): Record<string, ImageContents> => ({
  database: withVolume(postgresImage(databaseEntrypoint, {}), postgresDataDir),
  site: siteImage(),
  queue: { changes: ['VOLUME /data', 'CMD ["httpd", "-f", "-p", "6379"]'] },
})

/** Two programs write one volume, a third reads it, and the queue has only its image's `VOLUME`. */
const files = `
x-app: &app
  image: site
  stop_signal: SIGKILL
  restart: always
  env_file: [site.env]
  volumes: ['html:/var/www/html:z']
  depends_on: [db, queue]
services:
  queue: { image: queue, stop_signal: SIGKILL, restart: always }
  db: { image: database, stop_signal: SIGINT, restart: always, volumes: ['rows:${postgresDataDir}:Z'] }
  app: { <<: *app, ports: ['8001:8080'] }
  timer: { <<: *app, entrypoint: [sleep, 1d] }
  front:
    image: site
    stop_signal: SIGKILL
    restart: always
    command: sleep 1d
    volumes: ['./front.conf:/etc/front.conf:ro', 'html:/var/www/html:z,ro']
    depends_on: [app]
volumes: { rows: , html: }
`

/** All data is in empty folders of the project, which belong to the users of the containers. */
const chat = `
x-confined: &confined
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  security_opt: ['no-new-privileges:true']
  mem_limit: 1G
services:
  db:
    <<: *confined
    image: database
    stop_signal: SIGINT
    user: '999:65534'
    volumes: ['\${STATE}/db:${postgresDataDir}']
  app:
    <<: *confined
    image: site
    stop_signal: SIGKILL
    user: '2000:2000'
    environment: [UPLOADS=/chat/data]
    ports: ['8002:8080']
    volumes:
      - \${STATE}/app/config:/chat/config:rw
      - \${STATE}/app/data:/chat/data:rw
      - \${STATE}/app/client/plugins:/chat/client/plugins:rw
      - ./params.pem:/params.pem
    depends_on: [db]
`

/** A site and its worker share volumes and a folder of settings, and wait for health checks. */
const inventory = `
services:
  app: &app
    image: site
    stop_signal: SIGKILL
    environment: { UPLOADS: /opt/media, NEEDS: queue cache }
    healthcheck: { test: 'test -f /etc/settings/main.py', interval: 1s }
    volumes: ['./settings:/etc/settings:z,ro', 'media:/opt/media:rw', 'reports:/opt/reports:rw']
    ports: ['8003:8080']
    depends_on: [db, queue, cache]
  worker:
    <<: *app
    command: [sleep, 1d]
    ports: []
    depends_on: { app: { condition: service_healthy } }
  db:
    image: database
    stop_signal: SIGINT
    healthcheck: { test: 'pg_isready -q -h localhost', interval: 1s, start_period: 60s }
    volumes: ['rows:${postgresDataDir}']
  queue: { image: queue, stop_signal: SIGKILL, volumes: ['jobs:/data'] }
  cache: { image: queue, stop_signal: SIGKILL, volumes: ['cached:/data'] }
volumes:
  media: &local { driver: local }
  reports: *local
  rows: *local
  jobs: *local
  cached: *local
`

/** A site without data, whose pages are too large for a secret, and a tool with a file that it writes. */
const gallery = `
services:
  web:
    image: busybox
    restart: always
    stop_signal: SIGKILL
    command: httpd -f -p 8080 -h /html
    ports: ['8004:8080']
    volumes: ['./html:/html:ro']
  notes:
    image: busybox
    restart: always
    user: '1000'
    stop_signal: SIGKILL
    command: sh -c 'echo start >>/notes.db && exec sleep 1d'
    volumes: [./notes.db:/notes.db]
`

/** Binds only the site, which a deploy creates after its database. */
const onManager =
  'services: { app: { deploy: { placement: { constraints: [node.role==manager] } } } }'

/** The port of each site with a database, by its project. */
export const sitePorts = { files: 8001, chat: 8002, inventory: 8003 }

/** Writes the projects into folders of their names. */
export function writeProjects(root: string): void {
  const contents = {
    'on-manager.yaml': onManager,
    'files/compose.yaml': files,
    'files/site.env': 'UPLOADS=/var/www/html\r\nNEEDS=queue\r\n',
    'files/front.conf': 'root /var/www/html;\n',
    'chat/compose.yaml': chat,
    'chat/.env': 'STATE=./volumes\n',
    'chat/params.pem': 'parameters\n',
    'inventory/compose.yaml': inventory,
    'inventory/settings/main.py': 'DEBUG = False\n',
    'gallery/compose.yaml': gallery,
    'gallery/html/v1/index.html': 'gallery',
    'gallery/html/photo.jpg': randomBytes(16 * 2 ** 20),
    'gallery/notes.db': '',
  }
  for (const [path, content] of Object.entries(contents)) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), content)
  }
  symlinkSync('/html/v1/index.html', join(root, 'gallery/html/index.html'))

  const owners = { db: 999, 'app/config': 2000, 'app/data': 2000, 'app/client/plugins': 2000 }
  for (const [path, uid] of Object.entries(owners)) {
    const folder = join(root, 'chat/volumes', path)
    mkdirSync(folder, { recursive: true })
    chownSync(folder, uid, uid)
    chmodSync(folder, 0o755)
  }
}
