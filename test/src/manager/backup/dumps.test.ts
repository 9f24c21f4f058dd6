import assert from 'node:assert/strict'
import { test } from 'node:test'
import { getBody, nameClaim } from '#model/catalog-object.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { trafficStateOf } from '#model/traffic/state.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'

const minute = 60_000

function sleepingDatabase() {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.putService('db', ['data'], { 'mesh.backup.dump': 'dump', 'mesh.sleep': '1m' })
  cluster.addTarget()
  const fallAsleep = (idleSinceMs: number): void => {
    cluster.nowMs += minute
    const times = { At: formatRfc3339(cluster.nowMs), IdleSince: formatRfc3339(idleSinceMs) }
    cluster.put('traffic', 'db', { Sleep: { IsAsleep: true, Nodes: [], ...times } })
  }
  /** Takes a backup, and returns its kind and the state of the service. */
  const backUp = (Bytes = 5_000_000): string => {
    cluster.request('backup', 'data')
    if (cluster.running.includes('verify data')) cluster.reportRun('data')
    const { Dump, ID = '' } = cluster.repository('data').Run ?? {}
    cluster.nowMs += 10_000
    cluster.reportRun('data', { Result: 'stored', ID, AtMs: cluster.nowMs, Bytes })
    cluster.reportRun('data')
    const { Sleep } = trafficStateOf(cluster.catalog, 'db')
    return `${Dump?.IsWaking ? 'dump' : 'files'}, ${Sleep?.IsAsleep ? 'asleep' : 'awake'}`
  }
  fallAsleep(cluster.nowMs)
  return { cluster, fallAsleep, backUp }
}

test('a sleeping service wakes for a dump only if it has had traffic since the last good one', () => {
  const { cluster, fallAsleep, backUp } = sleepingDatabase()
  const wokeAtMs = cluster.nowMs
  assert.equal(backUp(), 'dump, awake')
  fallAsleep(wokeAtMs)
  assert.equal(backUp(), 'files, asleep')
  fallAsleep(cluster.nowMs)
  assert.equal(backUp(20), 'dump, awake')
  fallAsleep(wokeAtMs)
  assert.equal(backUp(), 'dump, awake')
})

test('a stopped service never wakes', () => {
  const { cluster, backUp } = sleepingDatabase()
  const body = getBody(cluster.catalog, 'service', 'db') ?? assert.fail()
  const Spec = { ...body.Spec, Mode: { Replicated: { Replicas: 0 } } }
  cluster.put('service', 'db', { ...body, Spec }, [nameClaim('service', 'db')])
  assert.equal(backUp(), 'files, asleep')
})

test('a rare dump gets a trial restore, although the last one was recent', () => {
  const { cluster, fallAsleep, backUp } = sleepingDatabase()
  const wokeAtMs = cluster.nowMs
  backUp()
  fallAsleep(wokeAtMs)
  backUp()
  cluster.request('verify', 'data')
  cluster.reportRun('data')
  fallAsleep(cluster.nowMs)
  backUp()
  assert.deepEqual(cluster.running, ['verify data'])
  cluster.reportRun('data')
  assert.deepEqual(cluster.running, [])
})
