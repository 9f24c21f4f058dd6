// A PostgreSQL service with a plain named volume or a folder, and the checks that its data is safe.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { closeSync, constants, mkdirSync, openSync, readSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { EngineFixture, Machine } from '../docker/engine-fixture.ts'
import { importImage } from '../docker/program-image.ts'
import { eventually } from '../eventually.ts'
import { ok } from '../meshctl.ts'
import { Ledger, queryServer } from './ledger.ts'
import { postgresDataDir, postgresImage } from './postgres-image.ts'

/**
 * All engines share one kernel. So a lock on a file of the machine, which the server's processes
 * inherit, shows every overlap of two servers, however short. Like the public image, it creates a new
 * database in an empty volume.
 */
export const observedEntrypoint = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  exec 9</observer/lock
  if flock -n 9; then echo start; else echo overlap; fi >/observer/events
  [ -f "$PGDATA/PG_VERSION" ] || echo empty >/observer/events
  chown postgres "$PGDATA" && chmod 700 "$PGDATA"
  exec su -p postgres -c "exec $0"
fi
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --no-locale --data-checksums -U postgres
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  echo 'create table ledger (id int primary key)' | postgres --single postgres
  sync -f "$PGDATA"
fi
exec postgres -h '*' -k /tmp -c wal_level=minimal -c max_wal_senders=0 -c max_wal_size=128MB
`

/** The service `NAME` with the volume `NAME_data` or with a folder, which names no node. */
export class Database implements Disposable {
  readonly name: string
  readonly volume: string
  readonly port: number
  /** The mounts and the image, for `service create` and `docker run`. */
  readonly containerArguments: readonly string[]
  readonly #fixture: EngineFixture
  readonly #fifo: number
  #events = ''
  #batches = 0
  #ledgers = 0

  private constructor(fixture: EngineFixture, name: string, port: number, folder?: string) {
    this.#fixture = fixture
    this.name = name
    this.volume = folder ?? `${name}_data`
    this.port = port
    const dir = join(fixture.dir, `${name}-observer`)
    mkdirSync(dir)
    writeFileSync(join(dir, 'lock'), '')
    execFileSync('mkfifo', [join(dir, 'events')])
    this.#fifo = openSync(join(dir, 'events'), constants.O_RDWR | constants.O_NONBLOCK)
    this.containerArguments = [
      `--mount=type=${folder ? 'bind' : 'volume'},src=${this.volume},dst=${postgresDataDir}`,
      // A writable bind mount would change where and how the task is replaced.
      `--mount=type=bind,src=${dir},dst=/observer,readonly`,
      '--stop-signal=SIGINT',
      name,
    ]
  }

  /** Imports the image into all engines, and creates the service. */
  static async start(
    fixture: EngineFixture,
    name: string,
    port: number,
    folder?: string,
  ): Promise<Database> {
    await importImage(fixture, name, postgresImage(observedEntrypoint, { programs: ['flock'] }))
    const database = new Database(fixture, name, port, folder)
    await database.createService()
    return database
  }

  /** Creates the service, also again after its removal. It does not wait for the task. */
  async createService(): Promise<void> {
    const flags = [`--name=${this.name}`, `--publish=${this.port}:5432`, '--no-resolve-image']
    flags.push('--update-monitor=1s', '--restart-delay=1s', '--label=mesh.drain=500ms')
    const [first] = this.#fixture.machines
    await ok(first, 'service', 'create', '--detach', ...flags, ...this.containerArguments)
  }

  /** Starts a writer through the published port of each machine, in their order. */
  startLedger(): Ledger {
    const fixture = this.#fixture
    const paths = fixture.machines.map((machine) => () => fixture.connect(machine, this.port))
    return new Ledger(paths, 1 + 10_000_000 * this.#ledgers++)
  }

  /** Inserts rows that no earlier call has, through the published port of a machine. Returns `content`. */
  async addRows(through: Machine): Promise<string> {
    const first = -10_000 * ++this.#batches
    const rows = `generate_series(${first}, ${first + 4999})`
    await this.#query(through, `insert into ledger select ${rows} on conflict do nothing`)
    return this.content(through)
  }

  /** Returns the number of all rows, and a digest of them. */
  async content(through: Machine): Promise<string> {
    const digest = "md5(string_agg(id::text, ',' order by id))"
    const [row = ''] = await this.#query(
      through,
      `select concat(count(*), ' ', ${digest}) from ledger`,
    )
    return row
  }

  /** The number of servers that have started so far. */
  get starts(): number {
    return this.#count('start') + this.#count('overlap')
  }

  /** Waits until exactly one engine runs the server, and returns its machine. */
  machine(): Promise<Machine> {
    const fixture = this.#fixture
    return eventually(async () => {
      const each = fixture.machines.map(async (machine) =>
        (await fixture.containers(machine, this.name)).map(() => machine),
      )
      const [machine, ...others] = (await Promise.all(each)).flat()
      assert.ok(machine !== undefined && others.length === 0, 'one container runs')
      return machine
    })
  }

  /** Asserts that no two servers have run, that only the first began empty, and that nothing is lost. */
  async assertSafe(ledger: Ledger): Promise<void> {
    await ledger.waitForWrites()
    this.assertOneServer()
    await ledger.assertComplete()
  }

  /** Asserts that no two servers have run, and that only the first began empty. */
  assertOneServer(): void {
    assert.equal(this.#count('overlap'), 0, 'two servers ran at the same time')
    assert.equal(this.#count('empty'), 1, 'a later server started on an empty volume')
  }

  [Symbol.dispose](): void {
    closeSync(this.#fifo)
  }

  #query(through: Machine, sql: string): Promise<string[]> {
    return queryServer(() => this.#fixture.connect(through, this.port), sql)
  }

  #count(event: 'start' | 'overlap' | 'empty'): number {
    const buffer = Buffer.alloc(65_536)
    try {
      this.#events += buffer.toString('latin1', 0, readSync(this.#fifo, buffer))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') throw error
    }
    return this.#events.split('\n').filter((line) => line === event).length
  }
}
