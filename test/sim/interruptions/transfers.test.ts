// Every combination of an operation, a step, a role and a fault. The leaders and the agents are real, and
// `simulated-transfers.ts` stands in for the copy, which `test/integration/volumes` interrupts with real files.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { nodeById } from '#model/node.ts'
import { groupOf, startTransfer } from '#model/volumes/transfer-groups.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { createService } from '#test/support/api-writes.ts'
import type { ControlMachine } from '../control/machine.ts'
import { specs, updateNode } from '../control/services.ts'
import { backupData, transferSteps, type TransferStep } from '../control/simulated-transfers.ts'
import { ControlWorld } from '../control/world.ts'

const operations = ['move', 'drain', 'restore', 'failover'] as const
/** The source of a restore is the manager through which it reads the backup. */
const roles = ['source', 'destination', 'leader'] as const

const faults: Record<string, (world: ControlWorld, machine: ControlMachine) => void> = {
  'a power cut'({ clock }, machine) {
    machine.losePower()
    clock.after(25_000, () => machine.start())
  },
  '10 s of silence'({ clock, connectivity }, { id }) {
    connectivity.partition([id])
    clock.after(10_000, () => connectivity.heal())
  },
  'a restart'({ clock }, machine) {
    machine.crash()
    clock.after(2000, () => machine.start())
  },
  'a replacement': ({ raft }) => raft.replaceLeader(),
}

interface Combination {
  readonly operation: (typeof operations)[number]
  readonly step: TransferStep
  readonly role: (typeof roles)[number]
  readonly fault: string
}

const backup = { Kind: 'backup', Target: 't', Repository: 'r', Snapshot: 's', TakenAt: '' } as const
const store = specs.find(({ Name }) => Name === 'store') ?? assert.fail()

const isRunningOn = ({ engine }: ControlMachine): boolean => engine.running.length === 1

/** Returns what has gone wrong, or null. */
async function simulate({ operation, step, role, fault }: Combination, seed: number) {
  const world = new ControlWorld(seed)
  const { log, clock, machines, checker } = world
  const write = (...changes: ReturnType<typeof updateVolume>[]): unknown =>
    log.append({ request: `operator ${log.index}`, atMs: clock.nowMs(), changes })
  const volume = () => volumesOf(log.catalog)[0] ?? assert.fail()
  const until = async (condition: () => boolean): Promise<boolean> => {
    const limitMs = world.nowMs + 120_000
    while (!condition() && world.nowMs < limitMs) await clock.run(500)
    return condition()
  }
  const setAvailability = ({ id }: ControlMachine, Availability: 'active' | 'pause' | 'drain') =>
    write(updateNode(log.catalog.get('node', id) ?? assert.fail(), { Availability }))
  const [proxy, , , home, other] = machines
  assert.ok(proxy && home && other)
  for (const machine of machines) if (machine !== home) setAvailability(machine, 'pause')
  write(...createService(world.manager, 'store'.padEnd(25, '0'), store))
  assert.ok(await until(() => isRunningOn(home) && volume().body.Setup === undefined))
  setAvailability(other, 'active')

  const isMove = operation === 'move' || operation === 'drain'
  const destination = operation === 'restore' ? home : other
  let isInjected = false
  world.onTransferStep = (current) => {
    if (current !== step || isInjected) return true
    isInjected = true
    const leader = machines.find(({ id }) => id === world.raft.leader) ?? assert.fail()
    const victim = { source: isMove ? home : proxy, destination, leader }[role]
    clock.after(0, () => faults[fault]?.(world, victim))
    return true
  }
  log.onCommit(({ before, after }) => {
    const hasChanged = volumesOf(before)[0]?.epoch !== volumesOf(after)[0]?.epoch
    if (hasChanged && !isMove) checker.volumes.onRestore('store', backupData)
  })
  if (operation === 'failover') {
    home.losePower()
    await until(() => nodeById(log.catalog, home.id)?.state === 'down')
  }
  if (operation === 'drain') setAvailability(home, 'drain')
  else {
    const fields = { Id: 'first', To: destination.id, StartedAt: formatRfc3339(clock.nowMs()) }
    const group = groupOf(log.catalog, volume())
    const sourceOf = isMove ? undefined : () => backup
    const bodies = startTransfer(group, { ...fields, Cause: operation }, sourceOf)
    write(...bodies.map(([member, body]) => updateVolume(member, body)))
  }
  if (!(await until(() => volume().body.LastTransfer !== undefined))) return 'it has not ended'
  const error = volume().body.LastTransfer?.Error
  if (error !== undefined) return error
  // The checker compares the data that each container finds, and looks for a second writer.
  const isSettled = () =>
    isRunningOn(destination) && destination.isUp && world.connectivity.isFullyConnected
  if (!(await until(isSettled))) return 'no task runs on the data'
  return world.violations[0]?.detail ?? (isInjected ? null : 'the step was not reached')
}

for (const operation of operations) {
  test(`a ${operation} completes with its data and one writer, whatever fails at whichever step`, async (context) => {
    const combinations = transferSteps.flatMap((step) =>
      roles.flatMap((role) =>
        Object.keys(faults)
          .filter((fault) => fault !== 'a replacement' || role === 'leader')
          .map((fault) => ({ operation, step, role, fault })),
      ),
    )
    const failures = []
    for (const [seed, it] of combinations.entries()) {
      const failure = await simulate(it, seed + 1)
      if (failure !== null) failures.push(`${it.fault} of the ${it.role} at ${it.step}: ${failure}`)
    }
    context.diagnostic(`${combinations.length} combinations, ${failures.length} failed`)
    assert.deepEqual(failures, [])
  })
}
