import assert from 'node:assert/strict'
import { test } from 'node:test'
import { backupsCheck } from '#manager/health/backup-rules.ts'
import { jobsCheck } from '#manager/health/job-rules.ts'
import { healthOfRelease } from '#manager/health/release-rules.ts'
import { routesCheck } from '#manager/health/route-rules.ts'
import { servicesCheck } from '#manager/health/service-rules.ts'
import { trafficCheck } from '#manager/health/traffic-control-rules.ts'
import { accessStateOf } from '#model/access/access-state.ts'
import { listWays } from '#model/access/list-ways.ts'
import { decidingUsers } from '#model/backup/planning/coverage.ts'
import { releasesOf } from '#model/releases/release.ts'
import { usesByName } from '#model/volumes/users.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { releaseStack, submitStack } from '#test/support/released-cluster.ts'
import { Shop } from '../orchestrator/shop.ts'

const checks = [servicesCheck, routesCheck, jobsCheck, trafficCheck, backupsCheck]

const reportOf = ({ view, nowMs }: FakeCluster) => diagnose(checks, examinationOf({ view, nowMs }))

const aboutReleases = (cluster: FakeCluster) =>
  reportOf(cluster).Findings.filter(({ Topic }) => Topic === 'release/shop')

function newCluster(): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.failingImages.add('bad')
  return cluster
}

test('a paused release is an error with the command for the code, and then that with data', () => {
  const shop = new Shop()
  shop.startRelease({ web: 'v1' })
  shop.wait(60_000)
  shop.startRelease({ web: 'bad' })
  shop.converge()
  shop.answer({ web: 'changed' })
  assert.equal(shop.newest.State, 'paused')

  const [finding, ...others] = aboutReleases(shop)
  assert.deepEqual([finding?.Severity, others], ['error', []])
  assert.match(
    finding?.Problem ?? '',
    /^release 2 of stack shop is paused: web has failed; web did not go back, because /,
  )
  assert.deepEqual(finding?.Remedy.match(/meshctl stack [^`]+/g), [
    'meshctl stack rollback --to 1 shop',
    'meshctl stack rollback --data --to 1 shop',
  ])

  const { Problem, Remedy } = finding ?? {}
  const health = healthOfRelease(shop.catalog, shop.newest)
  assert.deepEqual(health, { Level: 'error', Text: 'paused', Problem, Remedy })
})

test('a failed release is a finding with its cause, until a later one begins', () => {
  const cluster = newCluster()
  releaseStack(cluster, 'shop', { web: 'bad' })
  const [finding] = aboutReleases(cluster)
  assert.match(finding?.Problem ?? '', /^release 1 of stack shop has failed: shop_web /)
  assert.doesNotMatch(finding?.Remedy ?? '', /rollback/)

  submitStack(cluster, 'shop', { web: 'v2' })
  assert.deepEqual(aboutReleases(cluster), [])
  const levels = releasesOf(cluster.catalog, 'shop').map(
    (it) => healthOfRelease(cluster.catalog, it).Level,
  )
  assert.deepEqual(levels, ['changing', 'idle'])
})

test('a release that went back is only a note, and its inactive service has no finding and no way', () => {
  const cluster = newCluster()
  releaseStack(cluster, 'shop', { web: 'v1' })
  const Labels = {
    'mesh.route': 'shop.test:80',
    'mesh.prefer': 'node.labels.dc',
    'mesh.backup.keep': 'last=3',
  }
  const EndpointSpec = { Ports: [{ PublishedPort: 8080, TargetPort: 80 }] }
  releaseStack(cluster, 'shop', { web: 'bad', admin: { Labels, EndpointSpec } })
  assert.equal(cluster.service('shop_admin').body.Inactive, 'release 2 went back')

  const { Findings, Checks } = reportOf(cluster)
  assert.deepEqual(Findings, [])
  assert.deepEqual(Checks[0]?.Notes, ['release 2 of stack shop went back: shop_web has failed'])
  assert.deepEqual(listWays(accessStateOf(cluster.view)), [])
})

test('the labels of an inactive service do not decide about the backups of a volume in use', () => {
  const cluster = newCluster()
  const Mounts = [{ Type: 'volume', Source: 'rows', Target: '/data' }] as const
  const db = { TaskTemplate: { ContainerSpec: { Image: 'db', Mounts } } }
  cluster.addService('db', db)
  submitStack(cluster, 'shop', { renamed: db })

  const users = usesByName(cluster.catalog).get('rows') ?? []
  assert.equal(users.length, 2)
  assert.deepEqual(
    decidingUsers(users).map(({ service }) => service.name),
    ['db'],
  )
})
