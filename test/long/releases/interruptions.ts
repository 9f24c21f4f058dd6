// Runs `meshctl` as a process on the stack `released`, and kills it and a daemon at a step of its work.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import type { ApiService } from '#model/responses/objects.ts'
import { sleep, waitUntilUp } from '#test/support/daemon.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { readNewestRelease } from '#test/support/newest-release.ts'

const meshctlPath = join(import.meta.dirname, '../../../bin/meshctl')

/** Longest wait for the stack after a kill. */
export const patienceMs = 180_000

/** Makes the first node the only manager, and so the leader. */
export const place = (_lan: unknown, number: number) =>
  ({ role: number === 1 ? 'manager' : 'worker' }) as const

/**
 * The steps of a deploy, in their order: the phases of its restore point, and then the site's state in the release.
 * In `job`, the site has stopped, and the job `migrate` runs. A deploy ends in one of the last three.
 */
const deploySteps = [
  ...(['copying', 'stopping', 'finishing'] as const),
  ...(['job', 'updating', 'failing', 'failed', 'paused', 'completed'] as const),
]
type DeployStep = (typeof deploySteps)[number]

/** The phases of a rollback with data, in their order. */
const rollbackSteps = [
  ...(['checking', 'draining', 'holding'] as const),
  ...(['preparing', 'installing', 'starting', 'restored'] as const),
]
type RollbackStep = (typeof rollbackSteps)[number]

const apiOf = ({ machines }: EngineFixture) => new SwarmApi(machines[0].daemon.socketPath)

/** Returns the newest release with its restore point, and the services. */
export async function readStack(fixture: EngineFixture) {
  const release = await readNewestRelease(fixture.machines[0].daemon.socketPath, 'released')
  const services: ApiService[] = JSON.parse(await apiOf(fixture).call('GET', '/services'))
  const web = services.find(({ Spec }) => Spec.Name === 'released_web') ?? assert.fail()
  return { release, point: release.RestorePoint, services, web }
}

/** Kills the leader's daemon, and starts it again, as systemd would. */
export async function killLeader({ machines: [{ daemon }] }: EngineFixture): Promise<void> {
  await daemon.killDaemon()
  daemon.start()
  await waitUntilUp(daemon)
}

/**
 * Deploys a file, and kills `meshctl` at a step.
 *
 * @returns That step, or a later one if it was too short.
 */
export async function deployUntil(
  fixture: EngineFixture,
  file: string,
  step: DeployStep,
): Promise<string> {
  const former = await readStack(fixture)

  async function readStep(): Promise<string | null> {
    const { release, point, web } = await readStack(fixture)
    if (release.Number === former.release.Number) return null

    const { State = null } = release.Services.find(({ Name }) => Name === web.Spec.Name) ?? {}
    assert.ok(point, 'the deploy has no restore point')
    if (point.Phase !== 'ready') return point.Phase
    if (State !== 'updating' || web.Deploy?.StartsAfter === undefined) return State

    const tasks = await apiOf(fixture).tasksOf('released_migrate')
    return tasks.some(({ Status }) => Status.State === 'running') ? 'job' : null
  }

  const args = ['stack', 'deploy', '--resolve-image=never', '-c', '-', 'released']
  return runUntil(fixture, { args, input: file }, { steps: deploySteps, step, readStep })
}

/** Like `deployUntil`, for `stack rollback --data`. */
function rollBackUntil(fixture: EngineFixture, step: RollbackStep): Promise<string> {
  async function readStep(): Promise<string | null> {
    const { release, point } = await readStack(fixture)
    return release.Rollback && point?.Phase !== 'ready' ? (point?.Phase ?? null) : null
  }

  const args = ['stack', 'rollback', '--data', '--yes', 'released']
  return runUntil(fixture, { args, input: '' }, { steps: rollbackSteps, step, readStep })
}

/** The steps of a release that changes its data and crashes, and of the rollback that a person then begins. */
export const damagingSteps = [
  ...(['copying', 'stopping', 'finishing', 'updating', 'failing', 'paused'] as const),
  ...rollbackSteps.slice(0, -1),
]

/**
 * Deploys such a release and rolls it back with its data. At one step, it kills `meshctl` and calls `kill`.
 *
 * @returns A note of that step, and of the commands that it took.
 */
export async function damageAndRollBack(
  fixture: EngineFixture,
  file: string,
  {
    step,
    kill,
  }: {
    readonly step: (typeof damagingSteps)[number]
    readonly kill: (fixture: EngineFixture) => Promise<void>
  },
): Promise<string> {
  const rollbackStep = rollbackSteps.find((it) => it === step)
  let reached = await deployUntil(fixture, file, deploySteps.find((it) => it === step) ?? 'paused')
  if (rollbackStep !== undefined) reached = await rollBackUntil(fixture, rollbackStep)
  await kill(fixture)

  // A rollback that fails before `installing` leaves the deploy paused too.
  let commands = rollbackStep === undefined ? 0 : 1
  const recover = async (): Promise<void> => {
    const { release, point } = await readStack(fixture)
    if (point?.Phase === 'ready' && release.State === 'paused') {
      commands++
      await ok(fixture.machines[0], 'stack', 'rollback', '--data', '--yes', 'released')
    }
    assert.match(point?.Phase ?? '', /^(?:restored|aborted)$/)
    await assertSettled(fixture)
  }
  await eventually(recover, patienceMs, 200)

  const { point } = await readStack(fixture)
  return `killed in ${reached}; ${point?.Phase} after ${commands} rollback commands`
}

interface KillPoint {
  readonly steps: readonly string[]
  readonly step: string
  /** Returns null between steps. */
  readonly readStep: () => Promise<string | null>
}

async function runUntil(
  { machines: [{ daemon }] }: EngineFixture,
  { args, input }: { readonly args: readonly string[]; readonly input: string },
  { steps, step, readStep }: KillPoint,
): Promise<string> {
  const child = spawn(meshctlPath, ['-H', `unix://${daemon.socketPath}`, ...args])
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (it) => (output += it))
  child.stdin.end(input)

  try {
    for (; ; await sleep(40)) {
      const { exitCode } = child
      const reached = await readStep()
      assert.ok(reached === null || steps.includes(reached), `${reached}: ${output}`)
      if (reached !== null && steps.indexOf(reached) >= steps.indexOf(step)) return reached
      assert.equal(exitCode, null, `meshctl has ended in ${reached}: ${output}`)
    }
  } finally {
    child.kill('SIGKILL')
  }
}

/** Throws unless the newest release has succeeded or gone back. */
export async function assertSettled(fixture: EngineFixture): Promise<void> {
  const { release } = await readStack(fixture)
  assert.match(release.State, /^(?:succeeded|went back)$/, JSON.stringify(release))
}
