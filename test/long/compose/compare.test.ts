// Runs the same project under real Compose and under meshd, each on a machine of its own, and compares
// what they do over its life. Every difference is a row of "Differences from Compose" in docs/reference/compose.md.
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { waitFor } from '#test/support/eventually.ts'
import { firstStarts, JournalProject } from './journal-project.ts'
import { assertDifferences, deployDifferences, lifeDifferences } from './known-differences.ts'
import type { Observations } from './project-runner.ts'
import { sidesUnavailable, startSides, type Side } from './sides.ts'

async function observeLife({ isCompose, engine, project, reboot }: Side): Promise<Observations> {
  const runner = await project('life')
  // The application needs longer to save than the 10 s that the engine gives by default.
  const life = new JournalProject(runner, { saveSeconds: 11, hasAllPolicies: true })
  const all = [...firstStarts, 'never start', 'twice start']
  await life.run('first deploy', 'deploy', all)
  await life.deployAgain(isCompose ? ['seed run'] : [])
  await life.run('stop', 'stop')
  await life.run('start', 'start', all)
  const afterJob = all.filter((line) => line !== 'seed run')
  await life.run('deploy after the start', 'deploy', isCompose ? ['seed run'] : afterJob)

  const restarts = ['app start', ...(isCompose ? [] : ['worker start'])]
  await life.crash({ app: 1, worker: 1, never: 1, twice: 3 }, restarts)
  const ended = isCompose ? /worker|never|twice/ : /never|twice/
  await waitFor('the engine has seen the crashes', async () => {
    return !ended.test(await engine.docker('ps', '--format', '{{.Names}}'))
  })
  const deploy = async (): Promise<void> => {
    const { code } = await runner.run('deploy', '10s')
    life.observations['deploy after the crash: result'] = code === 0 ? 'success' : 'failure'
  }
  const revived = ['worker start', 'never start', 'twice start', 'seed run']
  await life.step('deploy after the crash', deploy, isCompose ? revived : [])
  await life.run('second stop', 'stop')
  await life.run('second start', 'start', all)
  // Under Compose, neither the signals nor the starts of a reboot have an order.
  const others = isCompose ? [] : ['worker start', 'twice start']
  const back = ['app start', 'db start', ...others]
  await life.step('reboot', reboot, back)
  const lines = life.observations['reboot: app']?.split(', ') ?? []
  life.observations['reboot: app'] = lines.filter((it) => it.startsWith('app')).join(', ')
  life.observations['reboot: last write'] = lines.includes('db saved') ? 'saved' : 'lost'

  await life.run('removal', 'remove')
  life.observations['removal: files'] = String(existsSync(join(runner.dir, 'log/journal')))
  return life.observations
}

test(
  'deploys, a stop, a crash, a reboot and a removal run the same programs in the same order',
  { skip: sidesUnavailable() },
  async () => {
    await using scope = new AsyncDisposableStack()
    const observed = await Promise.all((await startSides(scope)).map(observeLife))
    assertDifferences(observed, { ...deployDifferences, ...lifeDifferences })
  },
)
