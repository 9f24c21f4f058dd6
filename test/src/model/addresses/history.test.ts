import assert from 'node:assert/strict'
import { test } from 'node:test'
import { alertTextOf } from '#manager/alerts/tracker.ts'
import { addressConditions, addressesCheck } from '#manager/health/address-rules.ts'
import { elect } from '#model/addresses/election.ts'
import { moveTimeoutMs, recordHolder } from '#model/addresses/history.ts'
import { reportAddress, watchVacancies } from '#model/addresses/report.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { addressObject, type FloatingAddress } from '#model/cluster/floating-address.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { project } from '#model/kinds.ts'
import { noAlerts } from '#model/notify/alert.ts'
import { pendingEvents } from '#model/notify/delivery.ts'
import type { AddressRecord, ClusterView } from '#model/observed.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'

const Address = '10.0.0.50'
const plain: FloatingAddress = { Address, Constraints: [] }
const nowMs = 100_000
const holding = { state: 'holding' } as const

/** Three nodes that report `fields`, and otherwise nothing special. Only n3 lacks the label `edge`. */
function viewOf(
  address: FloatingAddress,
  fields: Readonly<Record<string, Partial<AddressRecord>>>,
  change = (_cluster: FakeCluster): void => {},
): ClusterView {
  const cluster = new FakeCluster()
  const records = ['n1', 'n2', 'n3'].map((name) => {
    const id = cluster.addNode(name, { labels: name === 'n3' ? {} : { edge: 'true' } })
    const record: AddressRecord = { state: 'none', sinceMs: 0, macs: [], ...fields[name] }
    return [id, new Map([[Address, record]])] as const
  })
  cluster.apply([{ kind: 'create', object: addressObject(address) }])
  change(cluster)
  return { ...cluster.view, observed: { ...cluster.view.observed, addresses: new Map(records) } }
}

const findingsOf = (view: ClusterView): string[] =>
  diagnose([addressesCheck], examinationOf({ view, nowMs })).Findings.map(
    ({ Severity, Problem }) =>
      `${Severity}: ${Problem.replace(`floating address ${Address}`, 'it')}`,
  )

const findings = (...rest: [Parameters<typeof viewOf>[1], Parameters<typeof viewOf>[2]?]) =>
  findingsOf(viewOf(plain, ...rest)).join()

const withoutDaemon = (cluster: FakeCluster): void => {
  cluster.setMember('n1', 'dead')
  cluster.dataPath.set(idOf('n1'), true)
}

const drain = (cluster: FakeCluster): void => cluster.setAvailability('n1', 'drain')

test("the constraints, or else the edge's, decide the same on a worker as on a manager", () => {
  const Constraints = ['node.labels.edge==true']
  const edge = edgeObject({ ...defaultEdgeSettings, Enabled: true, Constraints })
  for (const address of [plain, { Address, Constraints }]) {
    const view = viewOf(address, { n3: holding }, (cluster) => {
      if (address === plain) cluster.apply([{ kind: 'create', object: edge }])
    })
    const worker = new CatalogView()
    const upserts = project(view.catalog, idOf('n3'))
    worker.apply({ index: view.catalog.index, reset: true, upserts, removals: [] })
    for (const catalog of [view.catalog, worker]) {
      const { candidates, holders } = elect({ ...view, catalog }, address)
      assert.deepEqual([candidates.map(({ name }) => name).sort(), holders], [['n1', 'n2'], []])
    }
  }
})

test('the doctor reports no holder, lasting rivals, and a holder that does not respond', () => {
  assert.equal(findings({ n1: holding }), '')
  assert.equal(findings({ n1: holding, n2: { ...holding, sinceMs: nowMs - 1000 } }), '')
  assert.match(findings({ n1: holding, n2: holding }), /^error: it is on several machines: n. and/)
  assert.match(findings({ n1: { ...holding, responder: 'aa' } }), /^error: .*machine aa also/)
  assert.match(findings({ n1: holding, n2: { isHolderSilent: true } }), /^warning: it may be unr/)
  const claimant = { ...holding, sinceMs: nowMs - 1000, isHolderSilent: true } as const
  assert.equal(findings({ n1: holding, n2: claimant }), '')
  const broken = { problem: 'no-ingress' } as const
  assert.equal(
    findings({ n1: holding, n2: broken, n3: broken }, (it) => it.setMember('n1', 'dead')),
    'error: it has no holder: n1 is down; n2 has no working ingress (also n3)',
  )
  assert.match(findings({ n1: holding }, withoutDaemon), /^error: .*meshd does not run on n1/)
})

test('each change of the holder is recorded once, and all but the first are notified', () => {
  const first = recordHolder(viewOf(plain, { n1: holding }), plain, 1000) ?? assert.fail()
  assert.equal(recordHolder(viewOf(first, { n1: holding }), first, 2000), null)
  assert.equal(recordHolder(viewOf(first, { n1: holding, n2: holding }), first, 2000), null)
  const second = recordHolder(viewOf(first, { n2: holding }, drain), first, 3000) ?? assert.fail()
  const titlesAt = (atMs: number, n2: Partial<AddressRecord> = holding) =>
    addressConditions(viewOf(second, { n2 }), atMs)
      .map(alertTextOf)
      .map(({ Title, Detail }) => `${Title}: ${Detail}`)
  assert.deepEqual(titlesAt(4000), [`Address ${Address} has moved to n2: n1 was drained`])
  const { Reason } = reportAddress(viewOf(second, { n2: holding }), second, 4000)
  assert.equal(Reason, 'last move: n1 was drained')
  assert.deepEqual(titlesAt(10 ** 6), [])
  assert.match(titlesAt(10 ** 6, {}).join(), /has no holder/)
})

test('a closed port is a warning of the doctor, and the reason of a move', () => {
  const closed = { closedPorts: ['443'] }
  assert.match(findings({ n1: holding, n2: closed }), /^warning: .*: n2 cannot open port 443$/)
  const first = recordHolder(viewOf(plain, { n1: holding }), plain, 1000) ?? assert.fail()
  const second = recordHolder(viewOf(first, { n1: closed, n2: holding }), first, 2000)
  assert.equal(second?.History?.at(-1)?.Reason, 'n1 could not open port 443')
})

test('a change that excludes the last candidate gets a warning', () => {
  const address = { Address, Constraints: ['node.labels.edge==true'] }
  const fields = { n1: holding, n2: { problem: 'no-subnet' } } as const
  const changes = [
    drain,
    (it: FakeCluster) => it.remove('node', idOf('n1')),
    (it: FakeCluster) =>
      it.patchNode('n1', (node) => ({ ...node, Spec: { ...node.Spec, Labels: {} } })),
  ]
  for (const change of changes) {
    const after = viewOf(address, fields, change)
    assert.match(
      watchVacancies(viewOf(address, fields))(after).join(),
      /^no node can hold .*n2 has no Eth/,
    )
    assert.deepEqual(watchVacancies(after)(after), [])
    assert.deepEqual(watchVacancies(viewOf(address, {}))(viewOf(address, {}, change)), [])
  }
})

test('a move ends when it is fulfilled or has expired', () => {
  const moving = { ...plain, Move: { To: idOf('n2'), AtMs: 0 } }
  const moveAt = (atMs: number, holder: string) =>
    recordHolder(viewOf(moving, { [holder]: holding }), moving, atMs)?.Move
  assert.deepEqual(moveAt(1000, 'n1'), moving.Move)
  assert.equal(moveAt(1000, 'n2'), undefined)
  assert.equal(moveAt(moveTimeoutMs, 'n1'), undefined)
})

test('a move is one message, without a second when its alert ends', () => {
  const text = { Subject: '', Severity: 'warning', Title: '', Detail: '', Remedy: '' } as const
  const [Fired, Resolved] = [1, 2].map((Seq) => ({ ID: '', Seq, AtMs: 0 }))
  assert.ok(Fired && Resolved)
  const Alerts = [{ ...text, Kind: 'address-moved', Key: '', Flaps: 0, Fired, Resolved } as const]
  const state = { ...noAlerts, Seq: 2, Alerts, Deliveries: { chat: { AddedSeq: 0, Seq: 0 } } }
  assert.deepEqual(
    pendingEvents(state, 'chat').map(({ status }) => status),
    ['firing'],
  )
})
