// The states that the API gives to services, jobs, backups and certificates.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { summarizeService } from '#api/watch/summaries.ts'
import { WatchCursor } from '#api/watch/watch-cursor.ts'
import { judgeBackups } from '#manager/health/backup-rules.ts'
import { healthOfCertificate } from '#manager/health/certificate-rules.ts'
import { doctorContextOf, failingServices } from '#manager/health/service-rules.ts'
import { Revision } from '#mesh/base/revision.ts'
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import { toApiFinding } from '#model/diagnosis/report.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { ObservedKey } from '#model/observed.ts'
import { withStopped } from '#model/service.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { examinationOf } from '#test/support/fakes/examination.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const EndpointSpec = { Ports: [{ PublishedPort: 8080, TargetPort: 80 }] }

/** A cluster of one node with the service `web`. */
class WebCluster extends FakeCluster {
  constructor(spec: Partial<ServiceSpec> = {}) {
    super()
    this.addNode('n1')
    this.failingImages.add('bad')
    this.slowImages.add('slow')
    this.addService('web', spec)
    this.converge()
  }

  get summary(): ServiceSummary {
    const object = this.catalog.get('service', this.service('web').id) ?? assert.fail()
    const steps = summarizeService(object, doctorContextOf(this.view, this.nowMs))
    for (;;) {
      const step = steps.next()
      if (step.done) return step.value
    }
  }

  get state(): string {
    const { Level, Text } = this.summary.Health
    return `${Level}: ${Text}`
  }

  wait(seconds: number): void {
    for (let second = 0; second < seconds; second += 5) {
      this.advance(5000)
      this.converge()
    }
  }

  crash(): void {
    for (const task of this.running) this.report(task, 'failed')
    this.converge()
  }
}

test('a service is ok only while a node reports its process', () => {
  const cluster = new WebCluster()
  assert.deepEqual([cluster.state, cluster.summary.ConfirmedTasks], ['ok: Running', 1])

  cluster.records.clear()
  const { RunningTasks, ConfirmedTasks } = cluster.summary
  assert.deepEqual(
    [cluster.state, RunningTasks, ConfirmedTasks],
    ['unconfirmed: Not known to run', 1, 0],
  )
})

test('a stopped service that starts is no problem', () => {
  const cluster = new WebCluster({ EndpointSpec })
  const setStopped = (isStopped: boolean): void => {
    cluster.patchSpec('web', withStopped(cluster.service('web').body.Spec, isStopped))
  }
  setStopped(true)
  cluster.wait(30)
  assert.equal(cluster.state, 'idle: Stopped')

  cluster.slowImages.add(cluster.summary.Image)
  setStopped(false)
  assert.equal(cluster.state, 'changing: Starting')
  cluster.wait(10)
  assert.equal(cluster.state, 'changing: Starting')
})

test('each crash is named for an hour, and a service is failing exactly while the doctor says so', () => {
  const cluster = new WebCluster()
  for (let count = 1; count <= 2; count++) {
    cluster.crash()
    assert.equal(cluster.state, 'unconfirmed: Not running')
    cluster.wait(20)
    assert.deepEqual([cluster.state, cluster.summary.CrashedTasks?.length], ['ok: Running', 1])
  }

  cluster.crash()
  const { view, nowMs } = cluster
  const [finding] = failingServices(examinationOf({ view, nowMs })).map(toApiFinding)
  const { Problem, Remedy } = finding ?? assert.fail('the doctor has no finding')
  assert.deepEqual(cluster.summary.Health, { Level: 'error', Text: 'Failing', Problem, Remedy })

  cluster.wait(30)
  cluster.advance(3_600_000)
  assert.deepEqual([cluster.state, cluster.summary.CrashedTasks], ['ok: Running', undefined])
})

test('a task without a node is a finding after the wait of the doctor', () => {
  const cluster = new WebCluster()
  cluster.setAvailability('n1', 'pause')
  cluster.scale('web', 2)
  cluster.converge()
  assert.equal(cluster.state, 'unconfirmed: Degraded')
  cluster.wait(60)
  assert.equal(cluster.state, 'warning: Cannot be placed')
})

test('a failed update has the severity of its alert, and its cause', () => {
  for (const [FailureAction, state] of [
    ['rollback', 'warning: Rolled back'],
    ['pause', 'error: Update paused'],
  ] as const) {
    const cluster = new WebCluster({ UpdateConfig: { FailureAction, Order: 'start-first' } })
    cluster.wait(60)
    cluster.setImage('web', 'bad')
    cluster.wait(15)
    assert.equal(cluster.state, state)
    assert.match(cluster.summary.Health.Problem ?? '', /^the update of service web failed/)
  }
})

test('a job is overdue by the clock of the cluster', () => {
  const Labels = { 'mesh.job.schedule': '@hourly' }
  const cluster = new WebCluster({ Mode: { ReplicatedJob: {} }, Labels })
  assert.equal(cluster.state, 'idle: Scheduled')

  // The stream sends the new state, although no object has changed.
  const cursor = new WatchCursor()
  const view = {
    ...cluster.view,
    observed: { ...cluster.view.observed, revision: new Revision<ObservedKey>() },
  }
  const summary = { ID: '', NodeID: '', Version: '', HasQuorum: true }
  const sentAt = (nowMs: number): string =>
    [...cursor.advance({ view, leader: null, cluster: summary, nowMs }).items].join()
  assert.match(sentAt(cluster.nowMs), /Scheduled/)
  assert.doesNotMatch(sentAt(cluster.nowMs + 10_000), /Health/)
  assert.match(sentAt(cluster.nowMs + 3 * 3_600_000), /"Level":"error","Text":"Overdue"/)
})

test('a good backup is a warning if its only target is the home of its volume', () => {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.putService('db', ['data'])
  cluster.putTask('db', 1)
  cluster.addTarget('offsite', { StoreNode: cluster.node(1) })
  cluster.settle()
  const good = { ...cluster.report('data'), Status: 'ok' } as const
  const levelOf = () => judgeBackups(cluster.catalog, [good])[0]?.Health.Level
  assert.equal(levelOf(), 'warning')

  cluster.addTarget('far')
  assert.equal(levelOf(), 'ok')
})

const certificate: CertificateReport = {
  ID: 'a',
  Names: ['a.example'],
  OrderedNames: [],
  Source: 'own',
  Status: 'valid',
  NotAfter: '2027-01-31T00:00:00Z',
}

const healthOn = (day: string, fields: Partial<CertificateReport> = {}, hasDefault = false) =>
  healthOfCertificate({ ...certificate, ...fields }, hasDefault, Date.parse(day))

test('a certificate expires soon in its last 14 days, unless meshd renews it', () => {
  assert.deepEqual(healthOn('2027-01-10'), { Level: 'ok', Text: 'valid' })
  assert.equal(healthOn('2027-01-20').Text, 'expires soon')
  assert.equal(healthOn('2027-01-20', { Source: 'acme', OrderedNames: ['a.example'] }).Level, 'ok')
  assert.equal(healthOn('2027-02-01', { Status: 'expired' }).Level, 'error')
})

test('a name without a certificate has a remedy, unless it is under localhost or has a default', () => {
  const missing = { ID: '', Source: 'self-signed', Status: 'none', NotAfter: '' } as const
  assert.match(healthOn('2027-01-10', missing).Remedy ?? '', /meshctl cert add/)
  assert.equal(healthOn('2027-01-10', missing, true).Level, 'idle')
  assert.equal(healthOn('2027-01-10', { ...missing, Names: ['a.localhost'] }).Level, 'idle')

  const order = { Status: 'failed', OrderedNames: ['a.example'], LastError: 'refused' } as const
  assert.match(healthOn('2027-01-10', { ...missing, ...order }).Remedy ?? '', /meshctl cert renew/)
})
