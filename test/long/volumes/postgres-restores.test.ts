// PostgreSQL through restores: with a lost home, after a failover, and after a forced recovery.
// `interruptions.test.ts` has the faults at each step.
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import type { VolumeReport } from '#model/volumes/report.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { Database } from '#test/support/volumes/database.ts'
import { waitUntilDown } from './database-cluster.ts'

const timeoutMs = 240_000

let fixture: EngineFixture
let database: Database
/** The backup to which the tests return, and the content that it has. */
let backup: { readonly id: string; readonly content: string }

const inspect = async (observer: Machine): Promise<VolumeReport> =>
  (
    await fixture.withClient(observer, (client) => client.call('GET /mesh/volumes/{}', 'db_data'))
  )[0] ?? assert.fail()

const restore = (observer: Machine, ...flags: string[]): Promise<string> =>
  ok(observer, 'volume', 'restore', 'db_data', '--yes', ...flags)

const othersThan = (...machines: Machine[]): [Machine, Machine] =>
  fixture.machines.filter((machine) => !machines.includes(machine)) as [Machine, Machine]

/** Waits until all nodes are ready, no transfer is in progress and the server runs. Returns its machine. */
async function settle(): Promise<Machine> {
  const [first] = fixture.machines
  const check = async (): Promise<Machine> => {
    assert.equal(await ok(first, 'node', 'ls', '--format={{.Status}}'), 'Ready\nReady\nReady')
    const { State, Home } = await inspect(first)
    const machine = await database.machine()
    assert.deepEqual([State, Home], ['in use', machine.name])
    return machine
  }
  return eventually(check, timeoutMs, 500)
}

describe('PostgreSQL in restores', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  before(async () => {
    const kinds = ['current', 'system', 'current'] as const
    fixture = scope.use(await EngineFixture.ofEngines(kinds, { diskMib: 2048 }))
    database = scope.use(await Database.start(fixture, 'db', 15_432))
    const home = await settle()
    const [store] = othersThan(home)
    const content = await database.addRows(store)
    await ok(store, 'backup', 'target', 'add', 'spare', `node:${store.name}`)
    await ok(store, 'backup', 'run', 'db')
    const { Copies } = await inspect(store)
    backup = { id: Copies.find(({ Kind }) => Kind === 'backup')?.ID ?? assert.fail(), content }
    // Later backups would displace that one.
    await ok(store, 'service', 'update', '--label-add=mesh.backup.keep=last=100', 'db')
  })
  after(() => scope.disposeAsync())

  test('has the data that the command states after its home was down while it stopped', async (t) => {
    const home = await settle()
    const [observer] = othersThan(home)
    const former = await database.addRows(observer)
    const command = ['volume', 'restore', 'db_data', '--yes', '--from', backup.id]
    const restoring = observer.daemon.meshctl(...command)
    await eventually(async () => assert.ok((await inspect(home)).Transfer?.HeldAt), timeoutMs, 50)
    await fixture.cutPower(home)
    await waitUntilDown(observer, home)
    await fixture.powerOn(home)

    const { code, stderr } = await restoring
    t.diagnostic(`exit ${code} ${stderr}`)
    await settle()
    assert.equal(await database.content(observer), code === 0 ? backup.content : former)
    if (code !== 0) assert.match(stderr, /its data is unchanged/)
    database.assertOneServer()
  })

  test('keeps the writes of a home that returns after a failover, and goes back and forth', async () => {
    const home = await settle()
    const [other] = othersThan(home)
    await ok(other, 'backup', 'run', 'db')
    const saved = await database.content(other)
    const ofOldHome = await database.addRows(other)
    await fixture.cutPower(home)
    await waitUntilDown(other, home)
    assert.match(await restore(other), /The backup of db_data is .* old/)
    assert.equal(await database.content(other), saved)
    const ofNewHome = await database.addRows(other)
    await fixture.powerOn(home)
    const successor = await settle()
    assert.notEqual(successor, home)
    assert.equal(await database.content(home), ofNewHome)
    await waitFor('the copy of the old home is listed with its age', async () => {
      const { Copies } = await inspect(other)
      return Copies.some(({ ID, Kind, At }) => ID === home.name && Kind === 'former' && At !== '')
    })

    await restore(other, '--from', home.name)
    assert.deepEqual([await database.content(other), await settle()], [ofOldHome, home])
    await restore(other, '--from', successor.name, '--node', home.name)
    assert.deepEqual([await database.content(other), await settle()], [ofNewHome, home])
    const replaced = await eventually(async () => {
      const { Copies } = await inspect(other)
      const folders = Copies.filter(({ Kind, Node }) => Kind === 'set-aside' && Node === home.name)
      return (
        folders
          .map(({ ID }) => ID)
          .toSorted()
          .at(-1) ?? assert.fail()
      )
    })
    await restore(other, '--from', replaced, '--node', successor.name)
    assert.deepEqual([await database.content(other), await settle()], [ofOldHome, successor])
  })

  // It leaves one manager, so it is the last.
  test('waits for the later copy after --force-new-cluster from a catalog that is older than a move', async () => {
    const home = await settle()
    const [destination, survivor] = othersThan(home)
    fixture.setPlugged(survivor, false)
    await waitUntilDown(home, survivor)
    await ok(home, 'volume', 'move', 'db_data', destination.name)
    const latest = await database.addRows(destination)
    await Promise.all([home, destination].map((machine) => fixture.cutPower(machine)))
    fixture.setPlugged(survivor, true)
    await ok(survivor, 'swarm', 'init', '--force-new-cluster')
    assert.equal((await eventually(() => inspect(survivor))).Home, home.name)
    const { starts } = database
    await Promise.all([home, destination].map((machine) => fixture.powerOn(machine)))
    const hint = `meshctl volume restore db_data --from ${destination.name} `
    await waitFor(
      'the first step of the hint takes the later copy',
      async () => {
        const { Problems, Copies } = await inspect(survivor)
        return Problems[0]?.Remedy.split(';')[0]?.includes(hint) === true && !Copies[0]?.Unavailable
      },
      timeoutMs,
    )
    const refused = await survivor.daemon.meshctl('volume', 'restore', 'db_data', '--yes')
    assert.deepEqual([refused.code, database.starts], [4, starts])
    await restore(survivor, '--from', destination.name)
    assert.equal(await database.content(survivor), latest)
  })
})
