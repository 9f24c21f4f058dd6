import assert from 'node:assert/strict'
import { test } from 'node:test'
import { plantedBugs } from '../sim/planted/bugs.ts'
import { searchForBug } from '../sim/planted/plant.ts'

const seedsWanted = 3
/** The CPU budget for each seed that must find the bug. */
const cpuSecondsPerSeed = 60

// Each search is a separate process, and test machines have at least two cores.
test('every planted bug is found by three seeds', { concurrency: 2 }, async (context) => {
  const searches = plantedBugs.map((bug) =>
    context.test(bug.name, async () => {
      const result = await searchForBug(bug, {
        failuresWanted: seedsWanted,
        cpuSeconds: seedsWanted * cpuSecondsPerSeed,
      })
      const summary = `${result.seeds} seeds in ${result.cpuSeconds} CPU seconds`
      assert.equal(result.failedSeeds.length, seedsWanted, summary)
      if (bug.isAboutData) assert.match(result.rules.join(), /own data|one writer/)
      if (bug.releaseRule) assert.ok(result.rules.includes(bug.releaseRule), result.rules.join())
    }),
  )
  await Promise.all(searches)
})
