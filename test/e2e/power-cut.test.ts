import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { eventually, waitFor } from '../support/eventually.ts'
import { interrupt } from '../support/interruptions/interrupt.ts'
import { DatabaseSite } from '../support/interruptions/site.ts'
import { ok } from '../support/meshctl.ts'
import { enginesUnavailable } from './engines/run-scenarios.ts'

describe('a database with backups on another node', { skip: enginesUnavailable() }, () => {
  let site: DatabaseSite
  before(async () => {
    site = await DatabaseSite.start(1)
  })
  after(() => site[Symbol.asyncDispose]())

  test('every backup survives a power cut of all nodes just after a prune', async () => {
    await interrupt(site, ['backup', 'done', 'all', 'a power cut'])
  })

  // test/long/lost-machine/two-machines.test.ts has the whole promise, with a shop under load.
  test('the last machine recovers the cluster with one command, and the lost ones stop', async () => {
    const { fixture, database, store, passwordFile } = site
    const lost = [site.managers[0], site.worker]
    const rows = await database.content(store)
    const recover = ['cluster', 'recover', 'node:n3', '--password-file', passwordFile]
    assert.match((await store.daemon.meshctl(...recover)).stderr, /the manager n1 answers/)

    await Promise.all(lost.map((machine) => fixture.cutPower(machine)))
    await waitFor('n3 misses both nodes', async () => {
      const { stdout } = await store.daemon.meshctl(...recover)
      return stdout.includes('db_data gets the data of its last backup')
    })
    const output = await ok(store, ...recover, '--yes')
    assert.match(
      output,
      /Restored db_data on n3[^]*The cluster is recovered[^]*Join n1 and n2 again/,
    )
    assert.equal(await database.content(store), rows)

    const returnAndStop = async (machine: (typeof lost)[number]): Promise<void> => {
      const { daemon, engine } = machine
      fixture.setPlugged(machine, true)
      await engine?.restart()
      daemon.start()
      await eventually(async () => {
        assert.match((await daemon.meshctl('doctor')).stdout, /n3 has recovered its cluster/)
      })
      assert.deepEqual(await fixture.containers(machine, database.name, 'all'), [])
    }
    await Promise.all(lost.map(returnAndStop))
    database.assertOneServer()
    assert.equal(site.filesOn(site.worker), site.filesOn(store))
  })
})
