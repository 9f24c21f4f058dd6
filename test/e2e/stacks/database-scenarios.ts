// The short form of test/long/volumes.
import assert from 'node:assert/strict'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { Database } from '#test/support/volumes/database.ts'
import { removeAndWait, type Scenario } from '../engines/scenario-context.ts'

/** The scenario drains a node. */
export const databaseScenarios: readonly Scenario[] = [
  {
    name: 'PostgreSQL keeps every confirmed write and never runs twice in an update and a drain',
    async run(fixture) {
      const [n1] = fixture.machines
      using database = await Database.start(fixture, 'ledger', 15_432)
      {
        await using ledger = database.startLedger()
        await ledger.waitForWrites()
        const home = await database.machine()
        await ok(n1, 'service', 'update', '--force', 'ledger')
        await database.assertSafe(ledger)
        assert.equal(await database.machine(), home)
        try {
          await ok(n1, 'node', 'update', '--availability=drain', home.name)
          await waitFor('it runs on another node', async () => (await database.machine()) !== home)
        } finally {
          await ok(n1, 'node', 'update', '--availability=active', home.name)
        }
        await database.assertSafe(ledger)
        assert.equal(database.starts, 3)
      }
      await removeAndWait(fixture, 'ledger')
      await ok(n1, 'volume', 'rm', database.volume)
    },
  },
]
