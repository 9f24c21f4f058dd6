import assert from 'node:assert/strict'
import { test } from 'node:test'
import { certificatesCheck } from '#manager/health/certificate-rules.ts'
import { routesCheck } from '#manager/health/route-rules.ts'
import { reportCertificates } from '#model/certificates/certificate-report.ts'
import { demandOf } from '#model/certificates/order-plan.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

test("doctor names the nodes that may leave the ports of a Swarm's Traefik open", () => {
  const cluster = new FakeCluster()
  for (const name of ['sound', 'broken']) cluster.addNode(name)
  const record = cluster.nodeRecords.get(idOf('broken')) ?? assert.fail()
  cluster.nodeRecords.set(idOf('broken'), { ...record, networkError: 'nft is missing' })

  const Servers = ['sound', 'broken', 'gone'].map((name) => ({
    Node: idOf(name),
    Address: '192.0.2.1',
  }))
  const Fallback = { Servers, Ports: { web: 18_080, websecure: 18_443 }, Nodes: [], Services: [] }
  cluster.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Fallback }) }])

  const report = JSON.stringify(diagnose([routesCheck], examinationOf({ view: cluster.view })))
  const named = report.match(/(?<=ports 18080, 18443 of the Swarm's Traefik on )\S+/g)
  assert.deepEqual(new Set(named), new Set(['broken', '192.0.2.1']))
})

test('doctor reports a mesh.route while the edge is off, and then its self-signed certificate', () => {
  const cluster = new FakeCluster()
  cluster.addNode('a')
  cluster.addService('shop', { Labels: { 'mesh.route': 'shop.example.com:80,shop.localhost:80' } })
  const problems = (check: typeof routesCheck) => {
    const { view, catalog, nowMs } = cluster
    const edgeCertificates = reportCertificates(catalog, demandOf(view), nowMs)
    const { Findings } = diagnose([check], examinationOf({ view, edgeCertificates }))
    return Findings.map(({ Problem }) => Problem).join()
  }
  assert.match(problems(routesCheck), /^the edge is off, so nothing serves the routes of shop$/)
  assert.doesNotMatch(problems(certificatesCheck), /self-signed/)

  cluster.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true }) }])
  assert.doesNotMatch(problems(routesCheck), /is off/)
  assert.match(
    problems(certificatesCheck),
    /self-signed certificate for shop\.example\.com\b.*ACME is off/,
  )
})
