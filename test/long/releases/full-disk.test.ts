// A migration of a real PostgreSQL fills the disk that has the database, its restore point and the only manager's log.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { ok } from '#test/support/meshctl.ts'
import { postgresDataDir, postgresImage } from '#test/support/volumes/postgres-image.ts'

const rows = 20_000

const entrypoint = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  chown postgres "$PGDATA" && chmod 700 "$PGDATA"
  exec su -p postgres -c "exec $0"
fi
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --no-locale -U postgres
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  echo 'create table orders as select generate_series(1, ${rows}) id' | postgres --single postgres
fi
exec postgres -h '*' -k /tmp -c wal_level=minimal -c max_wal_senders=0 -c min_wal_size=32MB -c max_wal_size=32MB
`

const psql = 'psql -h db -U postgres -Atc'

/** It drops half of the orders, and then adds tables until one does not fit. */
const filling = `${psql} 'delete from orders where id % 2 = 0'; n=0
while ${psql} "create table t$$n as select repeat('x', 1000) from generate_series(1, 4000)"; do n=$$((n + 1)); done
exit 1`

function fileOf(migration: string): string {
  const deploy = { placement: { constraints: ['node.hostname==n1'] } }
  const db = {
    image: 'shop-db',
    restart: 'always',
    stop_signal: 'SIGINT',
    volumes: [`rows:${postgresDataDir}`],
    healthcheck: { test: 'pg_isready -h 127.0.0.1', interval: '1s', start_period: '1m' },
    deploy,
  }
  const migrate = {
    image: 'shop-db',
    command: ['sh', '-c', migration],
    restart: 'no',
    depends_on: { db: { condition: 'service_healthy' } },
    deploy: { ...deploy, mode: 'replicated-job' },
  }
  return JSON.stringify({ services: { db, migrate }, volumes: { rows: {} } })
}

test(
  'a rollback with data returns every row after a migration has filled the disk',
  { skip: enginesUnavailable() },
  async (t) => {
    await using fixture = await EngineFixture.ofEngines(['current', 'current', 'current'], {
      diskMib: 400,
      place: (_lan, number) => ({ role: number === 1 ? 'manager' : 'worker' }),
    })
    await importImage(fixture, 'shop-db', postgresImage(entrypoint, { programs: [] }))
    const [n1] = fixture.machines
    const run = (args: string[], input = '') =>
      meshctl(n1.daemon.socketPath, args, { input, speedup: 1 })
    const deploy = (migration: string) =>
      run(['stack', 'deploy', '--resolve-image=never', '-c', '-', 'shop'], fileOf(migration))

    const first = await deploy(`${psql} 'select 1'`)
    assert.equal(first.code, 0, first.err)
    const failed = await deploy(filling)
    assert.match(failed.err, /No space left on device/)

    const isReported = async () =>
      /keeps a restore point of \d[^]*deletes it/.test((await run(['doctor'])).out)
    await waitFor('the doctor names the restore point', isReported, 120_000)

    t.diagnostic(await ok(n1, 'stack', 'rollback', '--data', '--yes', 'shop'))
    const count = [
      'exec',
      'shop_db',
      '--',
      'psql',
      '-h',
      '/tmp',
      '-U',
      'postgres',
      '-Atc',
      'select count(*) from orders',
    ]
    assert.equal((await ok(n1, ...count)).trim(), String(rows))

    const [, copy = ''] = /volume rm (\S+old-[^`]+)`/.exec((await run(['doctor'])).out) ?? []
    await ok(n1, 'volume', 'rm', copy)
    const corrected = await deploy(`${psql} 'select 2'`)
    assert.equal(corrected.code, 0, corrected.err)
  },
)
