// What the doctor says of the folders that only an image declares with `VOLUME`.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Reachability } from '#manager/health/check.ts'
import { volumesCheck } from '#manager/health/volume-rules.ts'
import type { Examination, ImageVolumeObservation } from '#model/diagnosis/observations.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

type Observe = (task: string) => readonly ImageVolumeObservation[]

/** Runs the check for a task on n1 whose image declares `/data`. `reporter` is the node that answers. */
function examine(Labels: Record<string, string>, observe: Observe, reporter = 'n1') {
  const cluster = new FakeCluster()
  const node = cluster.addNode('n1')
  cluster.addService('db', { Labels })
  cluster.pass()
  cluster.runAgents()
  const [[id, { record }] = assert.fail()] = cluster.records
  cluster.records.set(id, { node, record: { ...record, imageVolumes: ['/data'] } })
  cluster.converge()

  const result = { kind: 'observed', observation: { imageVolumes: observe(id) } }
  const nodes = [{ id: idOf(reporter), name: reporter, result }]
  const examination = { view: cluster.view, nowMs: cluster.nowMs, nodes } as unknown as Examination
  const findings = volumesCheck.findings(examination, {} as Reachability)
  return { findings, gaps: volumesCheck.gaps?.(examination, findings).map(({ what }) => what) }
}

const withFiles: Observe = (task) => [{ task, path: '/data', hasFiles: true }]
const empty: Observe = (task) => [{ task, path: '/data', hasFiles: false }]
const quiet = { findings: [], gaps: [] }

test('warns while the volume holds files, and says to save them first', () => {
  const [finding, ...others] = examine({}, withFiles).findings
  assert.deepEqual([finding?.severity, finding?.nodes, others], ['warning', ['n1'], []])
  assert.match(finding?.what ?? '', /^db has files in "\/data"/)
  assert.match(finding?.hint ?? '', /^save the files first.*source=db-data,target=\/data db/)
})

test('says nothing of an empty volume, or of a cache', () => {
  assert.deepEqual(examine({}, empty), quiet)
  for (const cache of ['/tmp,/data/', 'all']) {
    assert.deepEqual(examine({ 'mesh.volume.cache': cache }, withFiles), quiet)
  }
})

test("a volume that the task's own node has not read is a gap", () => {
  const unread = { findings: [], gaps: ["the image's VOLUME of db"] }
  assert.deepEqual(
    examine({}, () => []),
    unread,
  )
  assert.deepEqual(examine({}, withFiles, 'n2'), unread)
})
