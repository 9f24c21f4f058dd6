// Runs the same projects under real Compose and under meshd, each on a machine of its own, and compares
// what they do. Every difference is a row of "Differences from Compose" in docs/reference/compose.md.
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { parse } from 'yaml'
import { productRoot } from '#platform/runtime/paths.ts'
import { firstStarts, JournalProject } from './journal-project.ts'
import { keysFiles, observeKeys } from './keys-project.ts'
import {
  assertDifferences,
  deployDifferences,
  keyDifferences,
  lifeDifferences,
} from './known-differences.ts'
import type { Observations } from './project-runner.ts'
import { sidesUnavailable, startSides, type Side } from './sides.ts'

const reference = (): string => readFileSync(join(productRoot, 'docs/reference/compose.md'), 'utf8')

async function observeLife({ isCompose, project, reboot }: Side): Promise<Observations> {
  const runner = await project('life')
  // The application needs longer to save than the 10 s that the engine gives by default.
  const life = new JournalProject(runner, { saveSeconds: 11, hasAllPolicies: true })
  const all = [...firstStarts, 'never start', 'twice start']
  await life.run('first deploy', 'deploy', all)
  await life.deployAgain(isCompose ? ['seed run'] : [])
  await life.run('stop', 'stop')
  await life.run('start', 'start', all)

  const crashes = ['worker crash', 'never crash', 'twice crash', 'twice crash', 'twice crash']
  const restarts = ['app start', ...(isCompose ? [] : ['worker start'])]
  await life.crash({ app: 1, worker: 1, never: 1, twice: 3 }, [...crashes, ...restarts])
  const deploy = async (): Promise<void> => {
    const { code } = await runner.run('deploy', '10s')
    life.observations['deploy after the crash: result'] = code === 0 ? 'success' : 'failure'
  }
  const revived = ['worker start', 'never start', 'twice start', 'seed run']
  await life.step('deploy after the crash', deploy, isCompose ? revived : [])
  await life.run('second stop', 'stop')
  await life.run('second start', 'start', all)
  // Under Compose, neither the signals nor the starts of a reboot have an order.
  const back = ['app start', 'db start', ...(isCompose ? [] : ['worker start', 'twice start'])]
  await life.step('reboot', reboot, back)
  const lines = life.observations['reboot: app']?.split(', ') ?? []
  life.observations['reboot: app'] = lines.filter((it) => it.startsWith('app')).join(', ')
  life.observations['reboot: last write'] = lines.includes('db saved') ? 'saved' : 'lost'

  await life.run('removal', 'remove')
  life.observations['removal: files'] = String(existsSync(join(runner.dir, 'log/journal')))
  return life.observations
}

describe('one project under Compose and under meshd', { skip: sidesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let sides: readonly Side[] = []

  before(async () => {
    sides = await startSides(scope)
  })
  after(() => scope.disposeAsync())

  test('deploys, a stop, a crash, a reboot and a removal run the same programs in the same order', async () => {
    assertDifferences(await Promise.all(sides.map(observeLife)), {
      ...deployDifferences,
      ...lifeDifferences,
    })
  })

  test('each key has the same effect, and the same callers can connect', async () => {
    const observed = await Promise.all(sides.map(observeKeys))
    assertDifferences(observed, keyDifferences)
  })

  test('the project has every key that the reference lists as supported', () => {
    const { services } = parse(keysFiles['compose.yaml'] ?? '', { merge: true }) as {
      services: Record<string, object>
    }
    // No machine of the tests has a GPU.
    const used = new Set([...Object.values(services).flatMap(Object.keys), 'gpus'])
    const tables = /^### As in Swarm$[^]*?^### Refused$/m.exec(reference())?.[0] ?? ''
    const keys = (tables.match(/^\| `[^|]*/gm) ?? []).flatMap((cell) => cell.match(/\w+/g) ?? [])
    assert.ok(keys.length > 40)
    assert.deepEqual(
      keys.filter((key) => !used.has(key)),
      [],
    )
  })

  test('the reference lists each difference', () => {
    const section =
      /^## Differences from Compose$[^]*?(?=^## |$(?![^]))/m.exec(reference())?.[0] ?? ''
    const rows = Object.values({ ...deployDifferences, ...lifeDifferences, ...keyDifferences }).map(
      ([row]) => row,
    )
    assert.deepEqual(
      rows.filter((row) => !section.includes(`| ${row} `)),
      [],
    )
  })
})
