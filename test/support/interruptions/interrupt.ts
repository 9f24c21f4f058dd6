// Interrupts one long operation on real engines, and compares all that it has reported as stored.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import type { Machine } from '../docker/engine-fixture.ts'
import { eventually } from '../eventually.ts'
import { meshctl } from '../fakes/fake-io.ts'
import { ok, outputOf } from '../meshctl.ts'
import { shapeLinks } from '../volumes/shaped-link.ts'
import { operations } from './operations.ts'
import { settleTimeoutMs, type DatabaseSite } from './site.ts'

/** One combination. `operations.ts` has the phases and the roles of each operation. */
export type Interruption = readonly [
  operation: keyof typeof operations,
  phase: string,
  role: string,
  fault: 'a power cut' | 'silence',
]

const silenceMs = 10_000
const commandTimeoutMs = 360_000

/** The bytes that the machine's interface has received since it was created. */
function receivedBytesOf({ daemon }: Machine): number {
  const table = readFileSync(`/proc/${daemon.pid}/net/dev`, 'utf8')
  return Number(/eth0: *(\d+)/.exec(table)?.[1])
}

/** Asserts that the command succeeds despite the fault, without being repeated, and that nothing is lost. */
export async function interrupt(site: DatabaseSite, interruption: Interruption): Promise<void> {
  const [operation, phase, role, fault] = interruption
  const { fixture, managers } = site
  await using scope = new AsyncDisposableStack()
  if ((await site.settle()) === site.store && operation !== 'move') {
    await ok(managers[0], 'volume', 'move', site.database.volume, site.worker.name)
  }
  const home = await site.settle()
  // The first manager leads the new cluster of a recovery.
  const leader = operation === 'recovery' ? managers[0] : await site.findLeader()
  const observer = managers.findLast((manager) => manager !== leader) ?? leader
  const atStart = new Map<Machine, number>()
  const received = (machine: Machine): number =>
    receivedBytesOf(machine) - (atStart.get(machine) ?? 0)
  const prepared = await operations[operation]({ site, home, observer, received, scope })

  for (const machine of fixture.machines) atStart.set(machine, receivedBytesOf(machine))
  const slowLinks = scope.use(new DisposableStack())
  slowLinks.use(shapeLinks(prepared.senders, '20mbit'))
  const env = { ...process.env, ...prepared.env }
  const options = { speedup: 1, env, interrupt: AbortSignal.timeout(commandTimeoutMs) }
  const running = outputOf(meshctl(observer.daemon.socketPath, prepared.command, options))
  // The failure is reported below, when the machines are back.
  running.catch(() => {})
  const hasReached = prepared.phases[phase]
  const reach = async (): Promise<void> => assert.ok(await hasReached?.(), `not yet ${phase}`)
  if (phase === 'done') await running
  else await eventually(reach, settleTimeoutMs / 2, phase === 'installing' ? 1 : 20)

  // The data of a worker passes through one manager.
  const [proxy = leader] = managers.toSorted((left, right) => received(right) - received(left))
  const named = { leader, proxy, ...prepared.roles }[role]
  const victims = role === 'all' ? fixture.machines : [named ?? assert.fail(`no role ${role}`)]
  const strike = async (machine: Machine): Promise<void> => {
    if (fault === 'silence') return fixture.silence(machine, silenceMs)
    await fixture.cutPower(machine)
    await fixture.powerOn(machine)
  }
  await Promise.all(victims.map(strike))
  slowLinks.dispose()

  const output = await running
  await site.settle()
  await prepared.check(output)
}
