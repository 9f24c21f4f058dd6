// A shop that keeps each order in PostgreSQL and its upload in a volume, and a customer who never pauses.
import { sleep } from '#test/support/daemon.ts'
import type { ImageContents } from '#test/support/docker/program-image.ts'
import { postgresDataDir, postgresImage } from '#test/support/volumes/postgres-image.ts'

/** The size of the database. A smaller one makes the test quicker. */
const databaseMb = Number(process.env['MESH_TEST_SHOP_MB'] ?? 1000)
const earlierUploads = 10_000

const database = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  chown postgres "$PGDATA" && chmod 700 "$PGDATA"
  exec su -p postgres -c "exec $0"
fi
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --no-locale -U postgres
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  echo 'create table orders (id int primary key)' | postgres --single postgres
fi
exec postgres -h '*' -k /tmp -c wal_level=minimal -c max_wal_senders=0 -c max_wal_size=128MB
`

/** A CGI program. It confirms an order once the upload and then the row are on the disk. */
const order = `#!/bin/sh -e
echo "upload $QUERY_STRING" | dd of="/uploads/$QUERY_STRING" conv=fsync 2>/dev/null
psql -q -h db -U postgres -c "insert into orders values ($QUERY_STRING)"
printf 'Content-Type: text/plain\\r\\n\\r\\nconfirmed'
`

/** Prints each order, and whether it has its upload. */
const list = `#!/bin/sh -e
ids=$(psql -At -h db -U postgres -c 'select id from orders')
for id in $ids; do [ -s "/uploads/$id" ] && echo "$id complete" || echo "$id lacks its upload"; done
`

const fill = `#!/bin/sh -e
mkdir /uploads/earlier && cd /uploads/earlier
for id in $(seq ${earlierUploads}); do printf '%02000d' "$id" >"$id"; done
psql -q -h db -U postgres -c "create table products as
  select repeat(md5(id::text), 30) from generate_series(1, ${databaseMb * 1000}) id"
`

/** The image of both services. */
export function shopImage(): ImageContents {
  const image = postgresImage(database, {})
  const files = { '/www/cgi-bin/order': order, '/usr/bin/list': list, '/usr/bin/fill': fill }
  return { ...image, files: { ...image.files, ...files } }
}

export const shopFile = `
services:
  web:
    image: shop:1
    command: [httpd, -f, -p, '80', -h, /www]
    stop_signal: SIGKILL
    ports: ['8080:80']
    volumes: ['uploads:/uploads']
  db:
    image: shop:1
    stop_signal: SIGINT
    volumes: ['rows:${postgresDataDir}']
volumes: { uploads: {}, rows: {} }
`

/** The ids are shared, so that no two customers send the same order. */
let lastId = 0

/** Sends one order after the other to one machine, up to 20 a second. */
export class Customer implements AsyncDisposable {
  readonly confirmed: { readonly id: number; readonly atMs: number }[] = []
  readonly #ended: Promise<void>
  #isStopped = false

  constructor(address: string) {
    this.#ended = this.#order(address)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    await this.#ended
  }

  async #order(address: string): Promise<void> {
    while (!this.#isStopped) {
      const pause = sleep(50)
      const id = ++lastId
      const signal = AbortSignal.timeout(5000)
      const answer = await fetch(`http://${address}:8080/cgi-bin/order?${id}`, { signal })
        .then((response) => response.text())
        .catch(() => '')
      if (answer === 'confirmed') this.confirmed.push({ id, atMs: Date.now() })
      await pause
    }
  }
}
