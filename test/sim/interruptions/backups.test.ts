// Every combination of operation, phase, role and fault. The run must end well, as `meshctl` waits for it.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BackupAction } from '#model/backup/repository.ts'
import { BackupWorld, store, worker, type Phase } from './backup-world.ts'

const phases: readonly (readonly [operation: string, Phase, BackupAction])[] = [
  ['backup', 'prepare', 'backup'],
  ['backup', 'upload', 'backup'],
  ['prune', 'confirm', 'backup'],
  ['prune', 'remove', 'backup'],
  ['verify', 'read', 'verify'],
]

const homes = { worker, manager: 2 }

const faults: Readonly<Record<string, (world: BackupWorld, at: number) => void>> = {
  'power cut': (world, at) => world.disturb(at, 'off', 180_000),
  '10 s of silence': (world, at) => world.disturb(at, 'silent', 10_000),
  'daemon restart': (world, at) => world.disturb(at, 'off', 3000),
  'new leader': (world, at) => world.elect(at),
  partition: (world, at) => world.disturb(at, 'cut-off', 180_000),
}

/** Requests an action, and waits as long as `meshctl` would. */
async function perform({ cluster, clock, violations }: BackupWorld, action: BackupAction) {
  const before = cluster.repository('data').Outcomes[action]?.RunID
  if (action === 'backup') cluster.requestAsPerson('data')
  else cluster.request(action, 'data')
  const hasEnded = (): boolean => {
    const { Outcomes, Run, Requested = [] } = cluster.repository('data')
    if (Outcomes.verify?.Result === 'failed') violations.push('the backup is unrestorable')
    return Outcomes[action]?.RunID !== before || (!Run && !Requested.includes(action))
  }
  assert.ok(await clock.runUntil(hasEnded, 900_000, 2000), 'the run does not end')
  const { RunID, Result, Error } = cluster.repository('data').Outcomes[action] ?? {}
  assert.deepEqual([RunID !== before, Result, Error], [true, 'succeeded', undefined])
}

for (const [operation, phase, action] of phases) {
  for (const [kind, home] of Object.entries(homes)) {
    const roles = { home, store, leader: 0, [home === worker ? 'proxy' : 'follower']: 1 }
    for (const [role, at] of Object.entries(roles)) {
      for (const [fault, inject] of Object.entries(faults)) {
        test(`${operation} (${phase}) of a ${kind}'s volume: ${role}, ${fault}`, async () => {
          const world = new BackupWorld(home)
          await perform(world, 'backup')
          // A repository that has worked since the last change of its target is not prepared again.
          if (phase === 'prepare') await world.changeTarget()
          let isInjected = false
          world.onPhase = (current) => {
            if (current !== phase || isInjected) return
            isInjected = true
            inject(world, at)
          }
          await perform(world, action)
          const { Backups, Status } = world.cluster.report('data')
          assert.deepEqual([isInjected, world.violations, Status], [true, [], 'ok'])
          assert.ok(Backups.every(({ ID }) => world.snapshots.has(ID)))
          assert.equal(world.locks.size, 0)
        })
      }
    }
  }
}

test('a lock of another host stays for 30 minutes, and the backup beside it is good', async () => {
  const world = new BackupWorld(worker)
  await perform(world, 'backup')
  const timeMs = world.clock.nowMs()
  world.locks.set('foreign', { name: 'foreign', hostname: 'laptop', timeMs, isExclusive: false })
  await assert.rejects(perform(world, 'backup'), /old ones were not removed/)
  assert.deepEqual([world.locks.size, world.cluster.report('data').Status], [1, 'ok'])
  await world.clock.run(1_800_000)
  await perform(world, 'backup')
  assert.equal(world.locks.size, 0)
})
