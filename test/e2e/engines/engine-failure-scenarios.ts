import assert from 'node:assert/strict'
import type { EngineFixture, Machine } from '../../support/docker/engine-fixture.ts'
import type { LanEngine } from '../../support/docker/lan-engine.ts'
import {
  allContainers,
  create,
  gone,
  livesOf,
  ok,
  onlyOf,
  patienceMs,
  running,
  servingAll,
  showsEngine,
  type Scenario,
  spreads,
  tells,
} from './scenario-context.ts'
import { waitUntil } from '../../support/daemon.ts'

const engineOf = ({ engine }: Machine): LanEngine => {
  assert.ok(engine)
  return engine
}

/**
 * The machine gets none of the new tasks, and is given some again once its engine is back; whatever
 * ran before, runs on.
 */
async function isSpared(
  stage: EngineFixture,
  before: readonly string[],
  back: () => Promise<void>,
): Promise<void> {
  const [first] = stage.machines
  await showsEngine(stage, 'n2', true)
  await ok(first, 'service', 'scale', 'web=8')
  const nodes = (await running(stage, 'web')).map(({ node }) => node).sort()
  assert.deepEqual(nodes, ['n1', 'n1', 'n1', 'n2', 'n2', 'n3', 'n3', 'n3'])
  await back()
  await showsEngine(stage, 'n2', false)
  await ok(first, 'service', 'scale', 'web=9')
  await spreads(stage, 'web', [3, 3, 3])
  const now = await livesOf(stage, 'web')
  assert.deepEqual(
    before.filter((life) => !now.includes(life)),
    [],
  )
  await ok(first, 'service', 'scale', 'web=6')
  await spreads(stage, 'web', [2, 2, 2])
}

/** The engine of n2 fails; `web` has six tasks, and goes on serving where it can. */
export const storiesOfFailingEngines: readonly Scenario[] = [
  {
    name: 'an engine crashes: its machine says so, gets nothing new and goes on serving',
    only: 'docker',
    async tell(stage) {
      const engine = engineOf(stage.machines[1])
      const before = await livesOf(stage, 'web')
      await servingAll(stage, async () => {
        await engine.crash()
        await isSpared(stage, before, () => engine.restart())
      })
      const after = await livesOf(stage, 'web')
      assert.ok(after.every((life) => before.includes(life)))
    },
  },
  {
    name: 'an engine hangs: the same, whoever waits is told why, and logs name the machine',
    only: 'docker',
    isLong: true,
    async tell(stage) {
      const [first] = stage.machines
      const engine = engineOf(stage.machines[1])
      const before = await livesOf(stage, 'web')
      engine.hang()
      try {
        await servingAll(stage, () =>
          isSpared(stage, before, async () => {
            await create(stage, 'there', ['--constraint', 'node.hostname==n2'])
            await tells(stage, 'there', /no suitable node .*container engine does not answer/)
            const { stdout, stderr } = await first.daemon.meshctl('service', 'logs', 'chat')
            assert.match(stdout, /@n1 .*tick/)
            assert.match(
              stderr,
              /meshd: the log of task \w+ on node n2 cannot be read: no response within 15 s$/m,
            )
            engine.goOn()
          }),
        )
      } finally {
        engine.goOn()
      }
      await spreads(stage, 'there', [0, 1, 0])
      await gone(stage, 'there')
    },
  },
  {
    name: 'an engine is upgraded under its daemon, which then uses the newer API',
    only: 'docker',
    isLong: true,
    async tell(stage) {
      const machine = stage.machines.find(({ engine }) => engine?.kind === 'system')
      assert.ok(machine)
      const before = await livesOf(stage, 'web')
      await servingAll(stage, () => engineOf(machine).upgrade())
      const flags = ['--constraint', `node.hostname==${machine.name}`]
      // Needs API 1.44, and runs only once the health event has arrived.
      flags.push('--health-cmd', 'true', '--health-start-period', '1m')
      flags.push('--health-start-interval', '200ms')
      await create(stage, 'upgraded', flags)
      await onlyOf(stage, 'upgraded')
      const version = await engineOf(machine).docker('version', '--format', '{{.Server.Version}}')
      await waitUntil('the node reports the new version', patienceMs, async () => {
        return (await ok(machine, 'node', 'inspect', machine.name)).includes(`"${version}"`)
      })
      assert.deepEqual(await livesOf(stage, 'web'), before)
      await gone(stage, 'upgraded')
    },
  },
  {
    name: 'an engine ends with its containers: all of them are replaced',
    only: 'docker',
    isLong: true,
    async tell(stage) {
      const engine = engineOf(stage.machines[1])
      const flags = ['--replicas', '3', '--restart-delay', '100ms']
      await create(stage, 'mortal', flags)
      await spreads(stage, 'mortal', [1, 1, 1])
      const [lost] = await stage.containers(stage.machines[1], 'mortal')
      assert.ok(lost)
      await engine.kill()
      await engine.restart()
      await waitUntil('three run', patienceMs, async () => {
        const now = await allContainers(stage, 'mortal')
        return now.length === 3 && !now.includes(lost)
      })
      await gone(stage, 'mortal')
    },
  },
]
