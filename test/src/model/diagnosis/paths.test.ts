// What `node ls`, the dashboard and the doctor say about detours.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { clusterPortsCheck, judgeReachability } from '#manager/health/reachability-rules.ts'
import {
  clusterPortKinds,
  type NodeObservation,
  type NodeResult,
} from '#model/diagnosis/observations.ts'
import { describePathsTo, detourWarning, handoverNote } from '#model/diagnosis/paths.ts'
import { toApiFinding } from '#model/diagnosis/report.ts'
import type { NodeRecord } from '#model/observed.ts'
import { examinationOf } from '#test/support/fakes/examination.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const names = ['n1', 'n2', 'n3']

/** @param paths - `FROM TO RELAY`, or `FROM TO` if there is no path. */
function createCluster(outboundOnly: readonly string[], ...paths: string[]): FakeCluster {
  const cluster = new FakeCluster()
  for (const name of names) {
    const id = cluster.addNode(name, name === 'n1' ? { role: 'manager' } : {})
    const own = paths.map((path) => path.split(' ').map(idOf)).filter(([from]) => from === id)
    cluster.nodeRecords.set(id, {
      ...(cluster.nodeRecords.get(id) as NodeRecord),
      ingressReady: true,
      detours: Object.fromEntries(own.flatMap(([, to, relay]) => (relay ? [[to, relay]] : []))),
      unreachablePeers: own.flatMap(([, to = '', relay]) => (relay ? [] : to)),
    })
  }
  for (const name of outboundOnly) {
    cluster.patchNode(name, (node) => ({ ...node, Mesh: { ...node.Mesh, OutboundOnly: true } }))
  }
  return cluster
}

/** @param blocked - `FROM TO` for each direction in which all direct probes fail. */
function examine(
  { view }: FakeCluster,
  blocked: readonly string[],
  silent: readonly string[] = [],
) {
  const resultOf = (name: string): NodeResult => {
    if (silent.includes(name)) return { kind: 'silent', error: 'does not respond' }
    const peers = blocked
      .filter((pair) => pair.startsWith(name))
      .flatMap((pair) =>
        clusterPortKinds.map((kind) => ({
          node: idOf(pair.slice(3)),
          kind,
          port: kind,
          error: 'no response',
        })),
      )
    const ownPorts = [{ node: idOf(name), kind: 'control', port: '2377/tcp', error: null }]
    const observation = { peers, ownPorts, ports: [] } as unknown as NodeObservation
    return { kind: 'observed', observation, clock: { aheadMs: 0, uncertaintyMs: 0 } }
  }
  const nodes = names.map(
    (name) =>
      ({
        id: idOf(name),
        name,
        role: 'worker',
        isFollowing: true,
        result: resultOf(name),
      }) as const,
  )
  const examination = examinationOf({ view, nodes, self: idOf('n1') })
  const reachability = judgeReachability(examination)
  const all = [...reachability.nodeProblems, ...reachability.pathFindings]
  return {
    ...reachability,
    text: all
      .map(toApiFinding)
      .map(({ Severity, Problem }) => `${Severity}: ${Problem}`)
      .join('\n'),
    summary: JSON.stringify(clusterPortsCheck.summary(examination)),
  }
}

test('the detours to an outbound-only node are information', () => {
  const cluster = createCluster(['n2'], 'n1 n2 n1', 'n3 n2 n1')
  const described = 'outbound only: from n1 by call-back, from n3 through n1'
  assert.deepEqual(
    names.map((name) => describePathsTo(cluster.view, idOf(name))),
    ['', described, ''],
  )
  assert.equal(detourWarning(cluster.view, idOf('n2')), null)
  const { text, summary } = examine(cluster, [])
  assert.equal(text, '')
  assert.ok(summary.includes(`n2 is ${described}`), summary)
})

test('a detour to any other node is a warning, and explains no other failure', () => {
  const cluster = createCluster([], 'n2 n3 n1')
  assert.equal(describePathsTo(cluster.view, idOf('n3')), 'from n1 directly, from n2 through n1')
  assert.match(detourWarning(cluster.view, idOf('n3')) ?? '', /from n2 only by a detour/)
  const report = examine(cluster, ['n2 n3'])
  assert.match(report.text, /^warning: .* blocked from n2 to n3 .* a detour, through n1$/)
  assert.match(report.summary, /n3 is reached from n1 directly/)
  assert.equal(report.isBlocked('data-path', idOf('n2'), idOf('n3')), false)
})

test('an outbound-only node without a detour, or without a response, is an error', () => {
  const cluster = createCluster(['n2'], 'n1 n2 n1', 'n3 n2')
  assert.match(
    examine(cluster, []).text,
    /^error: n2 is outbound only, .* no detour to it from n3;.*$/,
  )
  assert.match(
    examine(cluster, [], ['n2']).text,
    /^error: not checked, because it does not respond/,
  )
  cluster.setMember('n2', 'dead')
  assert.match(
    examine(cluster, [], ['n2']).text,
    /^error: it is outbound only, and has no connection.*$/,
  )
  assert.equal(describePathsTo(cluster.view, idOf('n2')), 'outbound only')
})

test('a node that gossips is not called off, although none of its ports answers', () => {
  const cluster = createCluster([], 'n1 n2', 'n3 n2')
  const report = () => examine(cluster, ['n1 n2', 'n3 n2'], ['n2'])
  assert.match(report().text, /^error: .* blocked from n1 and n3 to n2 .*$/)
  assert.equal(report().down.size, 0)
  cluster.setMember('n2', 'dead')
  assert.match(report().text, /the machine is off/)
})

test('an outbound-only node that reaches no manager is one finding, which names the address', () => {
  const cluster = createCluster(['n2', 'n3'], 'n1 n2 n1', 'n1 n3', 'n2 n3', 'n3 n1', 'n3 n2')
  for (const report of [examine(cluster, [], ['n3']), examine(cluster, [])]) {
    assert.match(report.text, /^error: n3 cannot dial n1 at [\d.]+:4789\/tcp; .*$/)
    assert.match(report.pathFindings[0]?.hint ?? '', /--advertise-addr of n1; .* tests the MTU$/)
  }
})

test('an unfinished handover is noted for its node only', () => {
  const cluster = createCluster([])
  const record = cluster.nodeRecords.get(idOf('n2')) as NodeRecord
  cluster.nodeRecords.set(idOf('n2'), { ...record, isHandingOver: true })
  assert.deepEqual(
    names.map((name) => handoverNote(cluster.view, idOf(name))),
    [null, 'handover not finished: the old ingress still serves', null],
  )
})
