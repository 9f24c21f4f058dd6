// The short form of `compare.test.ts`, for CI: three deploys and a stop.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { firstStarts, JournalProject } from './journal-project.ts'
import { assertDifferences, deployDifferences } from './known-differences.ts'
import { sidesUnavailable, startSides } from './sides.ts'

test(
  'a project is deployed and stopped as under Compose',
  { skip: sidesUnavailable() },
  async () => {
    await using scope = new AsyncDisposableStack()
    const sides = await startSides(scope)
    const observed = await Promise.all(
      sides.map(async ({ isCompose, project }) => {
        const life = new JournalProject(await project('life'))
        await life.run('first deploy', 'deploy', firstStarts)
        await life.deployAgain(isCompose ? ['seed run'] : [])
        await life.run('stop', 'stop')
        return life.observations
      }),
    )

    assertDifferences(observed, deployDifferences)
    assert.equal(observed[1]?.['stop: app'], 'app TERM, db saved, app exit, db TERM, db exit')
  },
)
