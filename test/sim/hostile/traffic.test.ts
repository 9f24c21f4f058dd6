// The leader's decisions about traffic, while one worker answers with any figures that the schema accepts.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { deltaOf } from '#model/stats/sum-counts.ts'
import type { TrafficReport } from '#model/traffic/figures.ts'
import { trafficReportSchema } from '#node/usage/traffic-reporter.ts'
import { TrafficCluster } from '#test/src/manager/traffic/traffic-cluster.ts'
import { firstSeed } from '#test/support/failed-seeds.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { arbitrary } from './arbitrary.ts'

/** Whether the worker's figures are random, or mirror those of n1 so that their sum would be constant. */
const styles = ['random', 'mirrored'] as const

/** Returns a cluster with `web`, whose traffic passes n1, and a hostile n3. */
function withHostileWorker(
  style: (typeof styles)[number],
  labels: Record<string, string>,
  replicas: number,
): TrafficCluster {
  const cluster = new TrafficCluster(labels, replicas)
  const random = new SeededRandom(firstSeed)
  const forge = (honest: TrafficReport): TrafficReport => {
    if (style === 'mirrored') {
      const loads = honest.loads.map((load) =>
        deltaOf({ ...load, requests: 1e9, finished: 1e9 }, load),
      )
      const versions = honest.versions.map((count) => ({
        ...count,
        requests: 1e4 * count.requests,
        errors: 0,
      }))
      const tasks = cluster.running.map(({ id }) => ({ ...cluster.taskLoad, id }))
      return { ...honest, loads, versions, tasks }
    }
    const { id } = cluster.service('web')
    const texts = [id, id, ...[...honest.versions, ...cluster.running].map((it) => it.id)]
    // Figures of another epoch would only be a baseline.
    return { ...arbitrary(trafficReportSchema, random, texts), epoch: 'same', isComplete: true }
  }
  const { controller } = cluster
  const decide = controller.decide.bind(controller)
  controller.decide = ({ reports, ...input }) => {
    const honest = reports?.get(idOf('n1'))
    return decide({
      ...input,
      reports: honest ? new Map(reports).set(idOf('n3'), forge(honest)) : reports,
    })
  }
  return cluster
}

const steadyLoad = { requests: 200, finished: 200, busyMs: 2000 }

for (const style of styles) {
  test(`${style} figures do not put a service in steady use to sleep`, () => {
    const cluster = withHostileWorker(style, { 'mesh.sleep': '10s' }, 1)
    cluster.run(120, () => {
      cluster.countLoad(steadyLoad)
      assert.equal(cluster.running.length, 1)
    })
  })

  test(`${style} figures leave a service the replicas that the traffic of other nodes needs`, () => {
    const cluster = withHostileWorker(
      style,
      { 'mesh.scale': '1-8', 'mesh.scale.requests': '25' },
      4,
    )
    cluster.run(700, () => {
      cluster.countLoad(steadyLoad)
      const { length } = cluster.running
      assert.ok(length >= 4 && length <= 8, cluster.decisions.join('\n'))
    })
  })

  test(`${style} figures do not promote a canary that fails on another node`, () => {
    const cluster = withHostileWorker(style, { 'mesh.canary': '10%:20s' }, 4)
    cluster.setImage('web', 'v2')
    cluster.converge()
    cluster.run(120, () => {
      cluster.countRequests('stable', 900)
      cluster.countRequests('canary', 100, 100)
      assert.equal(cluster.runningWith('v1').length, 4)
    })
  })
}
