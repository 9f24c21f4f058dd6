// A cluster with a database, its backups and pushed images, and a record of all that it has reported as stored.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { VolumeReport } from '#model/volumes/report.ts'
import { joinLine, waitUntilUp } from '../daemon.ts'
import { EngineFixture, type Machine } from '../docker/engine-fixture.ts'
import { eventually } from '../eventually.ts'
import { lines, ok } from '../meshctl.ts'
import { Database } from '../volumes/database.ts'

/** What the volume holds: a digest of the database's rows, and a digest of the files beside them. */
export interface Content {
  readonly rows: string
  readonly files: string
}

/** Covers the start of five machines on an overloaded host. */
export const settleTimeoutMs = 240_000

const fileCount = 24
const fileBytes = 500_000

/**
 * Managers and two workers, on disks that lose unsynced data in a power cut. The first worker is the home of
 * the database, and the second is the `node:` target, so that each role has a machine of its own.
 */
export class DatabaseSite implements AsyncDisposable {
  readonly fixture: EngineFixture
  readonly database: Database
  readonly managers: readonly [Machine, ...Machine[]]
  readonly worker: Machine
  readonly store: Machine
  readonly passwordFile: string
  /** By the name of a pushed image: the SHA-256 of its file `/payload`. */
  readonly images = new Map<string, string>()
  /** By the id of a backup. */
  readonly #backups = new Map<string, Content>()
  #content: Content = { rows: '', files: '' }
  #lastBackup = ''
  #changes = 0
  #copies = 0

  private constructor(fixture: EngineFixture, database: Database) {
    this.fixture = fixture
    this.database = database
    this.managers = fixture.machines.slice(0, -2) as [Machine, ...Machine[]]
    ;[this.worker, this.store] = fixture.machines.slice(-2) as [Machine, Machine]
    this.passwordFile = join(fixture.dir, 'password')
  }

  /** Starts the machines and the database, and takes two backups. */
  static async start(managerCount: 1 | 3): Promise<DatabaseSite> {
    await using scope = new AsyncDisposableStack()
    const more = Array.from({ length: managerCount - 1 }, () => 'system' as const)
    const fixture = scope.use(
      await EngineFixture.ofEngines(['system', 'system', 'system', ...more], {
        diskMib: 3072,
        place: (_, number) => ({ role: number <= managerCount ? 'manager' : 'worker' }),
      }),
    )
    const [first] = fixture.machines
    for (const { name } of fixture.machines.toSpliced(-2, 1)) {
      await ok(first, 'node', 'update', '--availability=pause', name)
    }
    const site = new DatabaseSite(fixture, scope.use(await Database.start(fixture, 'db', 15_432)))
    await site.change()
    await ok(first, 'node', 'update', '--availability=active', site.store.name)
    // The verified backup stays, and each backup after the second removes its predecessor.
    await ok(first, 'service', 'update', '-d', '--label-add=mesh.backup.keep=last=1', 'db')
    // A schedule that is far away leaves every backup to the test.
    const target = ['spare', `node:${site.store.name}`, '--schedule', '0 0 29 2 *']
    const added = await ok(first, 'backup', 'target', 'add', ...target)
    writeFileSync(site.passwordFile, /Password: (\S+)/.exec(added)?.[1] ?? '')
    await site.backUp()
    await ok(first, 'backup', 'verify', 'db')
    await site.change()
    await site.backUp()
    scope.move()
    return site
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.database[Symbol.dispose]()
    await this.fixture[Symbol.asyncDispose]()
  }

  /** The folder of the `node:` target. */
  get storeDir(): string {
    return join(this.store.daemon.options.dir, 'data-backups')
  }

  volumeDir({ engine }: Machine, volume = this.database.volume): string {
    return engine?.volumeDir(volume) ?? assert.fail()
  }

  async inspect(observer = this.managers[0]): Promise<VolumeReport> {
    const json = await ok(observer, 'volume', 'inspect', '-f', 'json', this.database.volume)
    return JSON.parse(json) as VolumeReport
  }

  async findLeader(): Promise<Machine> {
    const format = '--format={{.ManagerStatus}} {{.Hostname}}'
    const listed = await ok(this.managers[0], 'node', 'ls', format)
    return (
      this.managers.find(({ name }) => listed.includes(`Leader ${name}`)) ?? assert.fail(listed)
    )
  }

  /** Waits until all nodes are ready, no transfer or backup is in progress and the server runs. Returns its machine. */
  settle(): Promise<Machine> {
    const check = async (): Promise<Machine> => {
      await this.#assertAllReady()
      const { State, Home } = await this.inspect()
      assert.equal(State, 'in use')
      const runs = await ok(this.managers[0], 'backup', 'ls', '--format={{.Next}}')
      assert.doesNotMatch(runs, /running|verifying/)
      const machine = await this.database.machine()
      assert.equal(machine.name, Home)
      return machine
    }
    return eventually(check, settleTimeoutMs, 500)
  }

  /** Adds rows, and replaces half of the files, so that a later prune must move data into new packs. */
  async change(): Promise<Content> {
    const rows = await this.database.addRows(this.managers[0])
    const home = await this.database.machine()
    const folder = join(this.volumeDir(home), '_data/files')
    const isFirst = mkdirSync(folder, { recursive: true }) !== undefined
    const parity = this.#changes++ % 2
    for (let at = 0; at < fileCount; at++) {
      if (isFirst || at % 2 === parity) writeFileSync(join(folder, `${at}`), randomBytes(fileBytes))
    }
    execFileSync('sync', ['-f', folder])
    return (this.#content = { rows, files: this.filesOn(home) })
  }

  /** Returns a digest of the files that `change` writes. */
  filesOn(machine: Machine, volume?: string): string {
    const folder = join(this.volumeDir(machine, volume), '_data/files')
    const hash = createHash('sha256')
    for (const name of readdirSync(folder).toSorted()) {
      hash.update(name).update(readFileSync(join(folder, name)))
    }
    return hash.digest('hex')
  }

  /** Takes a backup without a fault. */
  async backUp(): Promise<{ readonly id: string; readonly content: Content }> {
    const id = this.recordBackup(await ok(this.managers[0], 'backup', 'run', 'db'))
    return { id, content: this.#content }
  }

  /** Records the backup that `meshctl backup run` has reported, and returns its id. */
  recordBackup(output: string): string {
    const id = /backed up db_data to spare: (\w+)/.exec(output)?.[1] ?? assert.fail(output)
    this.#backups.set(id, this.#content)
    this.#lastBackup = id
    return id
  }

  /** Asserts that the volume has this content, and that no two servers have run. */
  async assertContent(expected = this.#content): Promise<void> {
    const rows = await this.database.content(this.managers[0])
    assert.deepEqual({ rows, files: this.filesOn(await this.database.machine()) }, expected)
    this.#content = expected
    this.database.assertOneServer()
  }

  /** Returns `ID STATUS` for each backup of the database. */
  listBackups(): Promise<string[]> {
    return lines(this.managers[0].daemon, 'backup', 'ls', 'db', '--format={{.ID}} {{.Status}}')
  }

  /**
   * Restores every listed backup and compares it. The backup that was reported last must be listed.
   *
   * @param earlierList - The list of a lost cluster, in place of this cluster's list.
   */
  async assertBackups(earlierList?: readonly string[]): Promise<void> {
    const [first] = this.managers
    const listed = earlierList ?? (await this.listBackups())
    assert.match(listed.join(), new RegExp(this.#lastBackup))
    for (const line of listed) {
      assert.match(line, / (good|verified)$/)
      const [id = ''] = line.split(' ')
      const copy = `copy${++this.#copies}`
      const flags = ['--at', id, '--as', copy, '--node', this.worker.name, '--yes']
      await ok(first, 'volume', 'restore', this.database.volume, ...flags)
      // A run that was repeated may have stored a backup that no command has named.
      const { files } = this.#backups.getOrInsert(id, this.#content)
      assert.equal(this.filesOn(this.worker, copy), files, `the files of the backup ${id}`)
      // The engine refuses to remove data that lies behind a link, as the fixture's disks do.
      rmSync(join(this.volumeDir(this.worker, copy), '_data'), { recursive: true })
      await eventually(() => ok(first, 'volume', 'rm', copy))
    }
  }

  /** Runs a pushed image on a node that does not have it yet, and compares its file. */
  async assertImage(name: string, machine: Machine): Promise<void> {
    const [first] = this.managers
    await this.startImage(name, machine)
    const check = async (): Promise<void> => {
      const output = await ok(first, 'service', 'logs', '--raw', name)
      assert.match(output, new RegExp(this.images.get(name) ?? assert.fail()))
    }
    await eventually(check, settleTimeoutMs, 500)
    await ok(first, 'service', 'rm', name)
  }

  /** Creates a service that prints the digest of the image's file, unless the service exists. */
  async startImage(name: string, machine: Machine): Promise<void> {
    const [first] = this.managers
    if ((await first.daemon.meshctl('service', 'inspect', name)).code === 0) return
    const flags = ['-d', `--name=${name}`, `--constraint=node.hostname==${machine.name}`]
    const command = ['sh', '-c', 'sha256sum /payload; exec sleep 3600']
    await ok(first, 'service', 'create', ...flags, '--stop-signal=SIGKILL', name, ...command)
  }

  /** Loses all but the backups, and forms a new, empty cluster on the same machines. */
  async replaceCluster(): Promise<void> {
    const { fixture, managers } = this
    await Promise.all(fixture.machines.map((machine) => fixture.erase(machine)))
    const [{ daemon: first }, ...others] = fixture.machines
    first.start()
    await waitUntilUp(first)
    for (const machine of others) {
      machine.daemon.start(await joinLine(first, managers.includes(machine) ? 'manager' : 'worker'))
    }
    await eventually(() => this.#assertAllReady(), settleTimeoutMs, 500)
    // A node is listed as ready before its own API listens.
    for (const { daemon } of others) await waitUntilUp(daemon)
    this.images.clear()
  }

  /** Returns the last lines about stored data in the log of each daemon. */
  describeLogs(): string {
    return this.fixture.machines.flatMap(lastLinesOf).join('\n')
  }

  async #assertAllReady(): Promise<void> {
    const format = '--format={{.Status}} {{.ManagerStatus}}'
    const listed = await lines(this.managers[0].daemon, 'node', 'ls', format)
    const count = (pattern: RegExp): number => listed.filter((line) => pattern.test(line)).length
    const expected = [this.fixture.machines.length, this.managers.length]
    assert.deepEqual([count(/^Ready/), count(/Leader|Reachable/)], expected, listed.join())
  }
}

function lastLinesOf({ name, daemon }: Machine): string[] {
  const logged = daemon.log().split('\n')
  const relevant = logged.filter((line) => /backup|restor|transfer|volume|blob/.test(line))
  return relevant.slice(-12).map((line) => `${name}: ${line}`)
}
