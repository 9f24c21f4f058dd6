// The cluster and the database that the tests of this folder share within a file.
import { after, afterEach, before } from 'node:test'
import { nodeStateOf } from '#test/e2e/engines/scenario-context.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { Database } from '#test/support/volumes/database.ts'
import type { Ledger } from '#test/support/volumes/ledger.ts'

/** Three managers whose disks lose unsynced data in a power cut, and a database under writes. */
export interface DatabaseCluster {
  readonly fixture: EngineFixture
  readonly database: Database
  readonly ledger: Ledger
  /** The machine of the database at the start of the test, followed by the other two. */
  readonly machines: readonly [home: Machine, other: Machine, third: Machine]
}

/**
 * Starts the cluster before the tests of a suite. After each test it checks that every confirmed
 * write is there, and that no two servers have run.
 */
export function useDatabaseCluster(): () => Promise<DatabaseCluster> {
  const scope = new AsyncDisposableStack()
  let [fixture, database, ledger] = [] as unknown as [EngineFixture, Database, Ledger]
  before(async () => {
    const kinds = ['current', 'system', 'current'] as const
    fixture = scope.use(await EngineFixture.ofEngines(kinds, { diskMib: 2048 }))
    database = scope.use(await Database.start(fixture, 'db', 15_432))
    ledger = scope.use(database.startLedger())
    await ledger.waitForWrites()
  })
  afterEach(() => database.assertSafe(ledger))
  after(() => scope.disposeAsync())
  return async () => {
    for (const { name } of fixture.machines) {
      await waitFor(`${name} is ready`, async () => (await nodeStateOf(fixture, name)) === 'ready')
    }
    const home = await database.machine()
    const [other, third] = fixture.machines.filter((one) => one !== home) as [Machine, Machine]
    return { fixture, database, ledger, machines: [home, other, third] }
  }
}

/** Waits until `observer` lists a machine as down. */
export const waitUntilDown = (observer: Machine, { name }: Machine): Promise<void> =>
  waitFor(`${name} is down`, async () => {
    return (await ok(observer, 'node', 'inspect', '-f', '{{.Status.State}}', name)) === 'down'
  })
