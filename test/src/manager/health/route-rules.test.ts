import assert from 'node:assert/strict'
import { test } from 'node:test'
import { routesCheck } from '#manager/health/route-rules.ts'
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
