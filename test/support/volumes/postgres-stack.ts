// A stack with a site and a real PostgreSQL on one machine, whose site gets one release after another.
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { findSavedData } from '#node/data/saved-copies.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'
import type { EngineFixture } from '../docker/engine-fixture.ts'
import type { LanEngine } from '../docker/lan-engine.ts'
import { importImage } from '../docker/program-image.ts'
import { readNewestRelease } from '#test/support/newest-release.ts'
import { meshctl } from '../fakes/fake-io.ts'
import { outputOf } from '../meshctl.ts'
import { Ledger } from './ledger.ts'
import { postgresDataDir, postgresImage } from './postgres-image.ts'

const entrypoint = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  chown postgres "$PGDATA" && chmod 700 "$PGDATA"
  exec su -p postgres -c "exec $0"
fi
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --no-locale --data-checksums -U postgres
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  echo 'create table ledger (id int primary key)' | postgres --single postgres
fi
exec postgres -h '*' -k /tmp -c wal_level=minimal -c max_wal_senders=0 -c max_wal_size=128MB
`

/** The stack `shop` on the fixture's first machine. */
export class PostgresStack {
  readonly port = 15_432
  /** A kept folder that the database mounts, and never writes to. */
  readonly folder: string
  readonly engine: LanEngine
  readonly #fixture: EngineFixture
  #version = 0

  private constructor(fixture: EngineFixture) {
    this.#fixture = fixture
    this.engine = fixture.machines[0].engine ?? assert.fail()
    this.folder = join(fixture.dir, 'files')
    mkdirSync(this.folder)
  }

  static async start(fixture: EngineFixture): Promise<PostgresStack> {
    await importImage(fixture, 'shop-db', postgresImage(entrypoint, { programs: [] }))
    const stack = new PostgresStack(fixture)
    await stack.#deploy()
    return stack
  }

  /** Starts one client that writes through the published port. */
  startLedger(): Ledger {
    return new Ledger([() => this.#fixture.connect(this.#fixture.machines[0], this.port)])
  }

  /**
   * Deploys a new version of the site, and asserts that its restore point has all data.
   *
   * @returns The id of that, and the longest time for which the engine had a container paused.
   */
  async release(): Promise<{ readonly id: string; readonly pauseMs: number }> {
    const since = `--since=${Date.now() / 1000}`
    await this.#deploy()

    const release = await readNewestRelease(this.#fixture.machines[0].daemon.socketPath, 'shop')
    const { ID, Phase, Volumes, Omitted } = release.RestorePoint ?? assert.fail('no restore point')
    assert.deepEqual([Phase, Volumes.length, Omitted], ['ready', 3, []])

    const filters = ['--filter=event=pause', '--filter=event=unpause', '--format={{.TimeNano}}']
    const events = await this.engine.docker(
      'events',
      since,
      `--until=${Date.now() / 1000}`,
      ...filters,
    )
    // Only the database is paused, so the two events alternate.
    const times = (events.match(/\d+/g) ?? []).map((nanos) => Number(nanos) / 1e6)
    const pauses = times.map((atMs, at) => (at % 2 === 0 ? 0 : atMs - (times[at - 1] ?? atMs)))
    return { id: ID, pauseMs: Math.max(0, ...pauses) }
  }

  /** Lets a server recover from a restore point, as after a power cut, and counts its rows of the ledger. */
  async countRowsIn(id: string): Promise<number> {
    const paths = volumePaths(join(this.engine.volumeDir('any'), '../..'), 'shop_rows')
    const copy = (await findSavedData(paths, id)) ?? assert.fail(`no copy of ${id}`)
    const script = `cp -a /copy/. $PGDATA; rm $PGDATA/postmaster.pid
      echo 'select count(*) from ledger' | su -p postgres -c 'postgres --single -F postgres'`
    const mounts = [`--volume=${copy}:/copy:ro`, `--tmpfs=${postgresDataDir}:uid=999,mode=700`]
    const run = ['run', '--rm', '--network=none', ...mounts, 'shop-db', 'sh', '-ec', script]
    return Number(/count = "(\d+)"/.exec(await this.engine.docker(...run))?.[1])
  }

  async #deploy(): Promise<void> {
    const [{ name, daemon }] = this.#fixture.machines
    const deploy = {
      update_config: { monitor: '1s' },
      placement: { constraints: [`node.hostname==${name}`] },
    }
    const db = {
      image: 'shop-db',
      stop_signal: 'SIGINT',
      ports: [`${this.port}:5432`],
      volumes: [`rows:${postgresDataDir}`, `${this.folder}:/files`],
      deploy,
    }
    const web = {
      image: 'busybox',
      command: ['sh', '-c', 'date >>/uploads/starts; exec httpd -f -h /uploads'],
      environment: { VERSION: ++this.#version },
      stop_signal: 'SIGKILL',
      volumes: ['uploads:/uploads'],
      deploy,
    }
    const input = JSON.stringify({ services: { db, web }, volumes: { rows: {}, uploads: {} } })
    const args = ['stack', 'deploy', '--resolve-image=never', '-c', '-', 'shop']
    await outputOf(meshctl(daemon.socketPath, args, { input, speedup: 1 }))
  }
}
