// Deploys of a site with a real PostgreSQL, while another container writes to the same disk as fast as it can.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { PostgresStack } from '#test/support/volumes/postgres-stack.ts'

const deploys = 8

/** It takes 512 MiB of the disk, and ends after ten minutes. */
const flood = [
  'timeout',
  '600',
  'sh',
  '-c',
  'while dd if=/dev/zero of=/flood/file bs=1M count=512; do :; done',
]

test(
  'each deploy beside a flood of writes has a whole restore point',
  { skip: enginesUnavailable() },
  async (t) => {
    await using fixture = await EngineFixture.ofEngines(['current', 'current', 'current'])
    const stack = await PostgresStack.start(fixture)
    await using ledger = stack.startLedger()
    await ledger.waitForWrites()
    await stack.engine.docker(
      'run',
      '-d',
      '--name=flood',
      '-v',
      'flood:/flood',
      'busybox',
      ...flood,
    )

    const pauses = []
    for (let round = 1; round <= deploys; round++) {
      const confirmed = ledger.count
      const { id, pauseMs } = await stack.release()
      assert.ok((await stack.countRowsIn(id)) >= confirmed, `deploy ${round} lacks rows`)
      pauses.push(Math.round(pauseMs))
    }

    assert.match(await stack.engine.docker('ps', '--format={{.Names}}'), /flood/)
    await stack.engine.docker('rm', '--force', 'flood')
    await ledger.assertComplete()
    t.diagnostic(`pauses in ms: ${pauses.join(' ')}`)
  },
)
