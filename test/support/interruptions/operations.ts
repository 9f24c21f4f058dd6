// The long operations: how each starts, how a test sees its phases from outside, and what must hold afterwards.
import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { existsSync, globSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { Machine } from '../docker/engine-fixture.ts'
import { importImage } from '../docker/program-image.ts'
import { ok } from '../meshctl.ts'
import type { DatabaseSite } from './site.ts'

/** What an operation is given. */
export interface OperationContext {
  readonly site: DatabaseSite
  /** The machine of the database before the operation. */
  readonly home: Machine
  /** The manager on which the command runs. It is not the leader, unless it is the only manager. */
  readonly observer: Machine
  /** The bytes that a machine has received since the command started. */
  readonly received: (machine: Machine) => number
  /** Is disposed when the test ends. */
  readonly scope: AsyncDisposableStack
}

/** An operation that is ready to start. */
export interface PreparedOperation {
  /** The arguments of `meshctl`. */
  readonly command: readonly string[]
  readonly env?: Readonly<Record<string, string>>
  /** Their links are slowed down, so that each phase lasts. */
  readonly senders: readonly Machine[]
  /** The machines that take part, by role. `leader`, `proxy` and `all` need no entry. */
  readonly roles: Readonly<Record<string, Machine>>
  /** By phase: whether the operation has reached it. `done`, when the command has succeeded, needs no entry. */
  readonly phases: Readonly<Record<string, () => boolean | Promise<boolean>>>
  /** Compares what the command has reported as stored, once the cluster has settled. */
  readonly check: (output: string) => Promise<void>
}

/** A part of the 6 to 16 MB that each operation sends, and far more than the mesh's own traffic. */
const startedBytes = 3_000_000

/** The phases of a move, a restore and a recovery. Only the destination's own file shows the last phase in time. */
function transferPhases({ site, observer, received }: OperationContext, destination: Machine) {
  const state = join(site.volumeDir(destination), 'transfer.json')
  return {
    copying: () => received(destination) > startedBytes,
    stopping: async () => (await site.inspect(observer)).Transfer?.HeldAt !== undefined,
    installing: () => existsSync(state) && /"step":"install/.test(readFileSync(state, 'utf8')),
  }
}

async function move(context: OperationContext): Promise<PreparedOperation> {
  const { site, home, scope } = context
  const destination = home === site.worker ? site.store : site.worker
  const files = site.filesOn(home)
  const ledger = scope.use(site.database.startLedger())
  await ledger.waitForWrites()
  return {
    command: ['volume', 'move', site.database.volume, destination.name],
    senders: [home],
    roles: { source: home, destination },
    phases: transferPhases(context, destination),
    async check() {
      assert.equal(await site.database.machine(), destination)
      assert.equal(site.filesOn(destination), files)
      await site.database.assertSafe(ledger)
    },
  }
}

async function restore(context: OperationContext): Promise<PreparedOperation> {
  const { site, home } = context
  await site.change()
  const { id, content } = await site.backUp()
  await site.change()
  return {
    command: ['volume', 'restore', site.database.volume, '--at', id, '--yes'],
    senders: [site.store],
    roles: { home, store: site.store },
    phases: transferPhases(context, home),
    check: () => site.assertContent(content),
  }
}

async function backup({ site, home, received }: OperationContext): Promise<PreparedOperation> {
  await site.change()
  const startedMs = Date.now()
  const newestMs = (folder: string): number => {
    const paths = globSync(`${site.storeDir}/volume-*/${folder}/*`)
    return Math.max(0, ...paths.map((it) => statSync(it, { throwIfNoEntry: false })?.mtimeMs ?? 0))
  }
  return {
    command: ['backup', 'run', 'db'],
    senders: [home],
    roles: { home, store: site.store },
    phases: {
      staging: () => globSync(`${site.volumeDir(home)}/backup-copy/_data`).length > 0,
      uploading: () => received(site.store) > startedBytes,
      // The lock of the upload is older than its snapshot.
      pruning: () => newestMs('snapshots') > startedMs && newestMs('locks') > newestMs('snapshots'),
    },
    async check(output) {
      site.recordBackup(output)
      await site.assertContent()
      await site.assertBackups()
    },
  }
}

async function trialRestore(context: OperationContext): Promise<PreparedOperation> {
  const { site, home, received } = context
  return {
    command: ['backup', 'verify', 'db'],
    senders: [site.store],
    roles: { home, store: site.store },
    phases: { reading: () => received(home) > startedBytes },
    async check(output) {
      assert.match(output, /^verified the backup of db_data/m)
      await site.assertBackups()
    },
  }
}

/** Returns the command that gives the database another tag of its image, and so makes a restore point. */
async function updateCommand({ fixture, database }: DatabaseSite): Promise<string[]> {
  const image = `${database.name}:${randomBytes(4).toString('hex')}`
  for (const { engine } of fixture.machines) await engine?.docker('tag', database.name, image)
  return ['service', 'update', '--no-resolve-image', '--image', image, database.name]
}

const rollbackCommand = ['service', 'rollback', '--data', '--yes', 'db']

async function restorePoint({
  site,
  home,
  observer,
}: OperationContext): Promise<PreparedOperation> {
  const content = await site.change()
  const states = () => globSync(`${site.volumeDir(home)}/restore-point/{,*/}state.json`)
  return {
    command: await updateCommand(site),
    senders: [],
    roles: { home },
    phases: { copying: () => states().some((it) => readFileSync(it, 'utf8').includes('changing')) },
    async check() {
      await site.change()
      await ok(observer, ...rollbackCommand)
      await site.settle()
      await site.assertContent(content)
    },
  }
}

async function rollback({ site, home, observer }: OperationContext): Promise<PreparedOperation> {
  const content = await site.change()
  await ok(observer, ...(await updateCommand(site)))
  await site.settle()
  await site.change()
  const setAside = () => globSync(`${site.volumeDir(home)}/old-*`)
  const before = setAside()
  return {
    command: rollbackCommand,
    senders: [],
    roles: { home },
    phases: { installing: () => setAside().some((it) => !before.includes(it)) },
    check: () => site.assertContent(content),
  }
}

async function push({ site, observer, received }: OperationContext): Promise<PreparedOperation> {
  const name = `app-${randomBytes(4).toString('hex')}`
  const payload = randomBytes(12_000_000).toString('base64')
  await importImage(site.fixture, name, { files: { '/payload': payload } }, [observer])
  site.images.set(name, createHash('sha256').update(payload).digest('hex'))
  const others = site.managers.filter((manager) => manager !== observer)
  return {
    command: ['image', 'push', name],
    env: { DOCKER_HOST: `unix://${observer.engine?.socket}` },
    senders: site.managers,
    roles: { receiver: observer, worker: site.worker },
    phases: {
      replicating: () => others.some((manager) => received(manager) > startedBytes),
      async pulling() {
        if (!(await ok(observer, 'image', 'ls')).includes(name)) return false
        await site.startImage(name, site.worker)
        return received(site.worker) > startedBytes
      },
    },
    check: () => site.assertImage(name, site.worker),
  }
}

async function recovery(context: OperationContext): Promise<PreparedOperation> {
  const { site, home } = context
  await site.change()
  await site.backUp()
  await site.settle()
  // The saved state is older than the last prune, so the new cluster also lists the backup that it removed.
  const stored = await site.listBackups()
  await site.replaceCluster()
  const target = `node:${site.store.name}`
  const services = (): Promise<string> => ok(context.observer, 'service', 'ls', '-q')
  return {
    command: ['cluster', 'recover', target, '--password-file', site.passwordFile, '--yes'],
    senders: [site.store],
    roles: { destination: home, store: site.store },
    phases: {
      // The command has only just started.
      reading: () => true,
      restored: async () => (await services()) !== '',
      ...transferPhases(context, home),
    },
    async check() {
      await site.assertContent()
      await site.assertBackups(stored)
    },
  }
}

/** By the name that a test gives the operation. */
export const operations = {
  backup,
  'trial restore': trialRestore,
  restore,
  'restore point': restorePoint,
  rollback,
  push,
  move,
  recovery,
}
