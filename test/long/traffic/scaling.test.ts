// Sleep, autoscaling and rebalancing on three real engines. The third node is a worker.
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { createService, placedTasksOf } from '#test/e2e/engines/scenario-context.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import { app, clientOf, startInnerClient, whileSending } from './versioned-app.ts'

describe('scaling on real engines', { skip: enginesUnavailable() }, () => {
  let fixture: EngineFixture
  let [n1, worker] = [] as unknown as [Machine, Machine]
  let inner: Awaited<ReturnType<typeof startInnerClient>>

  const create = (name: string, flags: string): Promise<unknown> =>
    createService(fixture, name, `--env=VERSION=v1 ${flags}`.split(' '), app)
  const serviceOf = (name: string) =>
    fixture.withClient(n1, (client) => client.call('GET /services/{}', name))
  const waitForSleep = (name: string) =>
    eventually(
      async () => {
        assert.equal((await serviceOf(name)).Traffic?.IsAsleep, true)
        const tasks = await fixture.withClient(n1, (client) =>
          client.call('GET /tasks', { query: { filters: { service: [name] } } }),
        )
        assert.deepEqual([...new Set(tasks.map(({ Status }) => Status.State))], ['shutdown'])
      },
      60_000,
      300,
    )

  before(async () => {
    fixture = await EngineFixture.ofEngines(['current', 'system', 'system'])
    ;[n1, , worker] = fixture.machines
    await ok(n1, 'node', 'demote', worker.name)
    inner = await startInnerClient(fixture)
  })
  after(() => fixture[Symbol.asyncDispose]())

  test('a sleeping service wakes on its own data, by a port of a worker and by its virtual IP', async (t) => {
    const flags = '--network=inner --publish=18510:80 --mount=type=volume,source=data,target=/data'
    await create('site', `${flags} --label=mesh.sleep=4s`)
    await waitForSleep('site')
    assert.doesNotMatch((await n1.daemon.meshctl('doctor')).stdout, /nothing serves/)
    assert.equal((await serviceOf('site')).Traffic?.IsAsleep, true)
    assert.match((await n1.daemon.docker('service', 'ls')).stdout, /site +replicated +0\/0/)
    const sockets = await Promise.all(
      Array.from({ length: 8 }, () => fixture.connect(worker, 18_510)),
    )
    const responses = await Promise.all(sockets.map((one) => getOver(one, {}, 60_000)))
    assert.deepEqual(new Set(responses.map(({ body }) => body)), new Set(['v1\n']))
    await waitForSleep('site')
    assert.equal((await inner('wget -qO- http://site/data/starts | wc -l')).trim(), '3')
    await inner(
      'for i in 1 2 3 4 5 6 7 8 9 10; do wget -qO- http://site/; sleep 1; done; sleep 10 | nc site 80',
    )
    const decisions = (await serviceOf('site')).Traffic?.Decisions ?? []
    t.diagnostic(decisions.map(({ Text }) => Text).join('\n'))
    assert.deepEqual(
      decisions.map(({ Kind }) => Kind),
      ['sleep', 'wake', 'sleep', 'wake'],
    )
  })

  test('a health check does not delay a wake on an old engine, and exec keeps the service awake', async () => {
    const check = '--health-cmd=true --health-interval=10s'
    await create(
      'checked',
      `${check} --publish=18512:80 --constraint=node.role==worker --label=mesh.sleep=4s`,
    )
    await waitForSleep('checked')
    assert.equal((await getOver(await fixture.connect(n1, 18_512), {}, 60_000)).status, 200)
    const [container = ''] = await fixture.containers(worker, 'checked')
    const format = '{{len .State.Health.Log}}'
    const checks = await worker.engine?.docker('inspect', '-f', format, container)
    assert.equal(checks?.trim(), '0', 'the engine has not run its own check yet')
    assert.equal(await ok(n1, 'exec', 'checked', 'sh', '-c', 'sleep 12; echo done'), 'done')
    await waitForSleep('checked')
  })

  test('a sleeping service keeps its logs and its volumes, and commands wake it', async () => {
    const flags = [
      '--constraint=node.role==worker',
      '--network=inner',
      '--mount=type=volume,source=thumbnails,target=/cache',
      '--label=mesh.volume.cache=/cache',
      '--label=mesh.sleep=4s',
    ]
    const command = ['busybox', 'sh', '-c', 'echo started; trap exit TERM; sleep 3600 & wait']
    await createService(fixture, 'quiet', flags, command)
    await waitForSleep('quiet')
    assert.equal(await ok(n1, 'service', 'logs', '--raw', 'quiet'), 'started')
    await ok(n1, 'service', 'wake', 'quiet')
    assert.equal((await serviceOf('quiet')).ServiceStatus?.RunningTasks, 1)
    await waitForSleep('quiet')
    await ok(n1, 'exec', 'quiet.1', 'touch', '/cache/kept')
    await waitForSleep('quiet')
    assert.equal(await ok(n1, 'service', 'logs', '--raw', 'quiet'), 'started\nstarted\nstarted')

    assert.match(await ok(n1, 'volume', 'ls'), /thumbnails .*in use/)
    await worker.daemon.docker('system', 'prune', '--force', '--volumes')
    await ok(n1, 'cluster', 'prune', '--yes')
    await worker.engine?.docker('system', 'prune', '-f', '--volumes', '--filter=label!=mesh.task')
    assert.match(await ok(n1, 'service', 'logs', '--raw', 'quiet'), /started/)
    const removal = await worker.daemon.docker('volume', 'rm', 'thumbnails')
    assert.match(removal.stderr, /mounted by quiet, which is asleep/)
    assert.equal(await ok(n1, 'exec', 'quiet', 'ls', '/cache'), 'kept')
    await ok(n1, 'service', 'stop', 'quiet')
    assert.match(
      (await n1.daemon.meshctl('service', 'wake', 'quiet')).stderr,
      /service start quiet/,
    )
  })

  test('a service scales with its requests and is rebalanced, and no request fails', async (t) => {
    const labels = ['mesh.scale=1-4', 'mesh.scale.requests=0.5', 'mesh.ingress.18511.protocol=http']
    await ok(n1, 'node', 'update', '--availability=pause', worker.name)
    await ok(n1, 'node', 'update', '--availability=pause', fixture.machines[1].name)
    await create(
      'web',
      `--publish=18511:80 --update-order=start-first --label=${labels.join(' --label=')}`,
    )
    const get = clientOf(fixture, 18_511)
    await eventually(async () => assert.equal((await get()).status, 200), 60_000)
    const work = async (): Promise<void> => {
      await eventually(
        async () => assert.equal((await serviceOf('web')).ServiceStatus?.RunningTasks, 4),
        60_000,
        500,
      )
      const scaled = await n1.daemon.docker('service', 'scale', '-d', 'web=2')
      assert.match(scaled.stderr, /the count 2 is ignored, because mesh.scale has chosen 4/)
      await ok(n1, 'node', 'update', '--availability=active', worker.name)
      t.diagnostic(await ok(n1, 'service', 'rebalance'))
    }
    const { statuses } = await whileSending(get, work())
    assert.deepEqual([...new Set(statuses)], [200])
    const placed = await placedTasksOf(fixture, 'web')
    assert.deepEqual(placed.map(({ machine }) => machine.name).sort(), ['n1', 'n1', 'n3', 'n3'])
    t.diagnostic((await n1.daemon.meshctl('service', 'ps', 'web')).stderr)
  })
})
