// Canary and blue-green releases on three real engines, with both CLIs.
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { createService } from '#test/e2e/engines/scenario-context.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { app, clientOf, startInnerClient, whileSending } from './versioned-app.ts'

describe('releases on real engines', { skip: enginesUnavailable() }, () => {
  let fixture: EngineFixture
  let n1: Machine
  let get: ReturnType<typeof clientOf>
  let inner: Awaited<ReturnType<typeof startInnerClient>>

  const waitForStep = (pattern: RegExp) =>
    eventually(
      async () => assert.match(await ok(n1, 'service', 'inspect', '--pretty', 'web'), pattern),
      60_000,
      500,
    )
  const versionsByVip = async (): Promise<string> =>
    (await inner('for i in $(seq 40); do wget -qO- http://web/; done | sort -u | xargs')).trim()

  before(async () => {
    fixture = await EngineFixture.ofEngines(['current', 'system', 'system'])
    ;[n1] = fixture.machines
    get = clientOf(fixture, 18_500)
    inner = await startInnerClient(fixture)
    const labels = ['mesh.canary=0%,50%,100%:2s', 'mesh.ingress.18500.protocol=http']
    const flags = ['--replicas=2', '--network=inner', '--publish=18500:80', '--env=VERSION=v1']
    await createService(fixture, 'web', [...flags, ...labels.map((one) => `--label=${one}`)], app)
    await eventually(async () => assert.equal(await versionsByVip(), 'v1'), 60_000)
  })
  after(() => fixture[Symbol.asyncDispose]())

  test('the docker CLI waits through a preview and two promotions, and no request fails', async (t) => {
    let hasReturned = false
    const update = n1.daemon.docker(
      'service',
      'update',
      '--no-resolve-image',
      '--env-add=VERSION=v2',
      'web',
    )
    void update.then(() => (hasReturned = true))
    await waitForStep(/step 1 of 3: 0% of the traffic until/)
    const headers = { 'mesh-preview': await ok(n1, 'service', 'preview', '-q', 'web') }
    await eventually(async () => assert.equal((await get('/', headers)).body, 'v2\n'))
    for (let at = 0; at < 9; at++) assert.equal((await get()).body, 'v1\n')
    assert.equal(await versionsByVip(), 'v1')
    await ok(fixture.machines[1], 'service', 'promote', '-d', 'web')
    await waitForStep(/step 2 of 3: 50%/)
    await eventually(async () => assert.equal(await versionsByVip(), 'v1 v2'))
    assert.equal((await get('/', { cookie: 'mesh-canary=49' })).body, 'v2\n')
    assert.equal((await get('/', { cookie: 'mesh-canary=50' })).body, 'v1\n')
    assert.equal(hasReturned, false)
    await ok(n1, 'service', 'promote', '-d', 'web')
    const { result, statuses } = await whileSending(get, update)
    assert.equal(result.code, 0, result.stderr)
    assert.deepEqual([...new Set(statuses)], [200])
    assert.equal(await versionsByVip(), 'v2')
    t.diagnostic((await n1.daemon.meshctl('service', 'ps', 'web')).stderr)
  })

  test('a release that fails its requests is rolled back, and meshctl exits with 7', async (t) => {
    const changes = [
      '--env-add=VERSION=v3',
      '--env-add=STATUS=500',
      '--label-add=mesh.canary=50%:5m',
    ]
    const update = n1.daemon.meshctl('service', 'update', '--no-resolve-image', ...changes, 'web')
    const { result } = await whileSending(() => get('/cgi-bin/api'), update)
    t.diagnostic(result.stdout + result.stderr)
    assert.equal(result.code, 7)
    assert.match(result.stdout, /canary step 1 of 1: 50% of the traffic for 5m/)
    assert.match(
      result.stderr,
      /nearly all requests to the canary failed \(new: \d+ requests, 100% errors/,
    )
    for (let at = 0; at < 9; at++) assert.equal((await get('/cgi-bin/api')).status, 200)
    assert.equal(await versionsByVip(), 'v2')
    const until = `--until=${Math.ceil(Date.now() / 1000)}`
    const events = await n1.daemon.docker('events', '--since=10m', until, '--filter=type=service')
    assert.match(events.stdout, /decision=canary-failed/)
    assert.match(
      (await n1.daemon.meshctl('doctor')).stdout,
      /the last update of web was rolled back/,
    )
  })

  test('the stable version keeps its port and its network until a rollback', async () => {
    const changes = [
      '--env-add=VERSION=v4',
      '--network-rm=inner',
      '--publish-rm=80',
      '--publish-add=18501:80',
      '--label-rm=mesh.ingress.18500.protocol',
      '--label-add=mesh.canary=0%',
    ]
    const update = await n1.daemon.meshctl(
      'service',
      'update',
      '-d',
      '--no-resolve-image',
      ...changes,
      'web',
    )
    assert.match(update.stderr, /waits for the promotion.*the closing of port 18500\/tcp/)
    await waitForStep(/step 1 of 1: 0% of the traffic until/)
    for (let at = 0; at < 3; at++) assert.equal((await get()).body, 'v2\n')
    assert.equal(await versionsByVip(), 'v2')
    assert.match(await ok(n1, 'service', 'ps', 'web'), /web\.1 \(new\)/)
    await ok(n1, 'service', 'rollback', 'web')
    for (let at = 0; at < 3; at++) assert.equal((await get()).body, 'v2\n')
  })
})
