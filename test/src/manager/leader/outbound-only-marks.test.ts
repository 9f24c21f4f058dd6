import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import type { ApplyResult } from '#mesh/catalog/types.ts'
import { clearOutboundOnlyMarks } from '#manager/leader/outbound-only-marks.ts'
import { isOutboundOnly } from '#model/diagnosis/paths.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

test('the mark goes once the leader has a direct tunnel and the other ports are open', async () => {
  const cluster = new FakeCluster()
  const self = cluster.addNode('n1', { role: 'manager' })
  const worker = cluster.addNode('n2')
  cluster.patchNode('n2', (node) => ({ ...node, Mesh: { ...node.Mesh, OutboundOnly: true } }))
  cluster.dataPath.set(worker, true)
  const clock = new FakeClock()
  const ports = { probes: 0, isOpen: true }
  let onChange: (() => void) | undefined
  using scope = new DisposableStack()
  scope.use(
    clearOutboundOnlyMarks({
      node: {
        self,
        leader: () => ({ leader: self, isSelf: true, term: 1 }),
        watchLeader: () => () => {},
        propose: async (changes) => {
          cluster.apply(changes)
          onChange?.()
          return { kind: 'applied' } as ApplyResult
        },
      },
      view: () => cluster.view,
      watchView: (listener) => {
        onChange = listener
        return () => {}
      },
      probeTcp: async () => {
        ports.probes++
        return ports.isOpen ? null : 'no response'
      },
      clock,
      log: silentLog,
    }),
  )
  const isMarkedAfter = async (ms: number, detours = {}): Promise<boolean> => {
    cluster.nodeRecords.set(self, { ...(cluster.nodeRecords.get(self) ?? assert.fail()), detours })
    onChange?.()
    await clock.run(ms)
    return isOutboundOnly(cluster.view, idOf('n2'))
  }

  assert.equal(await isMarkedAfter(600_000, { [worker]: self }), true)
  assert.equal(ports.probes, 0, 'a stranger may have that address')
  ports.isOpen = false
  assert.equal(await isMarkedAfter(60_000), true)
  ports.isOpen = true
  assert.equal(await isMarkedAfter(120_000), false)
  const { probes } = ports
  await clock.run(7_200_000)
  assert.equal(ports.probes, probes)
})
