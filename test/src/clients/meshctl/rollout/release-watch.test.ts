// What a deploy reports when its version fails or is replaced. The tests act as the updater and the agents.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { deleteChange, updateChange } from '#model/catalog-object.ts'
import type { Service, TaskState, UpdateState } from '#model/docker.ts'
import { rollBack } from '#model/rollback.ts'
import { serviceByName } from '#model/service.ts'
import { tasksOf } from '#model/task.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { reportListening } from '#test/support/fakes/listening-tasks.ts'

const site = { 'mesh.route': 'a.test:80' }
const password = { 'mesh.route.password': 'ann:{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM=' }
const Timestamp = '2027-01-01T00:00:00Z'
const statusOf = (State: UpdateState) => ({ State, StartedAt: Timestamp, Message: 'a task failed' })

interface DeployOptions {
  readonly labels?: object
  readonly volumes?: readonly string[]
  readonly flags?: readonly string[]
  /** What happens in the cluster after each poll. */
  readonly steps?: (() => void)[]
}

/** Starts a cluster with an edge. Each task's log has 60 numbered lines, the last `burst` of them at one time. */
async function start(t: TestContext, burst = 1) {
  const server = await startApi({
    async *taskLogs(_task, { tail }) {
      for (let number = Math.max(1, 61 - (tail ?? 60)); number <= 60; number++) {
        const second = `${Math.min(number - 1, 60 - burst)}`.padStart(2, '0')
        yield {
          at: `2027-01-01T00:00:${second}.000000000Z`,
          attributes: '',
          stream: 'stderr',
          text: Buffer.from(`line ${number}\n`),
        }
      }
    },
  })
  t.after(() => server[Symbol.asyncDispose]())
  const { mesh, socketPath } = server
  // A task that runs has proved itself at once.
  Object.assign(mesh, { runsUpdates: false, leaderAheadMs: 10_000 })
  await meshctl(socketPath, ['edge', 'enable'])

  const service = () => serviceByName(mesh.view().catalog, 's_web') ?? assert.fail()
  const store = (body: Service): void => {
    mesh.apply([
      updateChange(mesh.view().catalog.get('service', service().id) ?? assert.fail(), body),
    ])
  }
  return {
    mesh,
    run: (...args: string[]) => meshctl(socketPath, args, { isTerminal: true, line: 'y' }),
    service,
    store,
    deploy: (
      image: string,
      { labels = site, volumes, flags = [], steps = [] }: DeployOptions = {},
    ) => {
      const input = JSON.stringify({ services: { web: { image, volumes, deploy: { labels } } } })
      let polls = 0
      const onSleep = (): void => {
        assert.ok(++polls < 200, 'the deploy ends')
        steps.shift()?.()
        reportListening(mesh, [80])
      }
      return meshctl(socketPath, ['stack', 'deploy', ...flags, '-c', '-', 's'], {
        input,
        onSleep,
        hasVirtualTime: true,
      })
    },
    addTask: (id: string, State: TaskState) => (): void => {
      const DesiredState = State === 'failed' ? 'shutdown' : 'running'
      mesh.putTask(id.padEnd(25, '0'), service().id, { Status: { Timestamp, State }, DesiredState })
    },
    deleteTasks: (): void => {
      mesh.apply(tasksOf(mesh.view().catalog).map(({ id }) => deleteChange('task', id, null)))
    },
    pause: (): void => store({ ...service().body, UpdateStatus: statusOf('paused') }),
    undo: (): void => {
      const { id, body } = service()
      const request = { id, catalog: mesh.view().catalog, random: new SeededRandom(1) }
      const result = rollBack(body, {
        ...request,
        status: { ...statusOf('rollback_completed'), Cause: { Reason: 'as a task failed' } },
        isManual: false,
      })
      store(result.kind === 'rolled-back' ? result.body : assert.fail())
    },
  }
}

test('a rollback shows the last lines of the failed task, except with --quiet', async (t) => {
  const { deploy, addTask, undo } = await start(t)
  await deploy('good')
  const { code, out, err } = await deploy('bad', { steps: [addTask('first', 'failed'), undo] })
  assert.equal(code, 7)
  assert.match(out, /rolled back, 1\/1 running/)
  assert.match(
    err,
    /^last output of task first0+ of s_web:\n {2}\| line 41\n(?: {2}\| .*\n){19}error: .*its previous version runs/m,
  )
  assert.doesNotMatch(err, /guard|start-first/)

  const quiet = await deploy('bad', { flags: ['-q'], steps: [addTask('second', 'failed'), undo] })
  assert.equal(quiet.code, 7)
  assert.doesNotMatch(quiet.err, /line/)
})

test('the output also has the first lines of its last burst', async (t) => {
  const { deploy, addTask, undo } = await start(t, 45)
  await deploy('good')
  const { err } = await deploy('bad', { steps: [addTask('first', 'failed'), undo] })
  assert.match(err, /s_web:\n {2}\| line 16\n(?: {2}\| .*\n){9} {2}… 15 more\n {2}\| line 41\n/)
})

test('a task that exits beside the old task gets stop-first as advice', async (t) => {
  const { deploy, mesh, service, undo } = await start(t)
  const Status = { Timestamp, State: 'failed', Cause: { Code: 'exited', ExitCode: 1 } } as const
  const exit = (id: string) => (): void => {
    const SpecVersion = { Index: service().specVersion - 1 }
    mesh.putTask('old'.padEnd(25, '0'), service().id, { SpecVersion })
    mesh.putTask(id.padEnd(25, '0'), service().id, { Status, DesiredState: 'shutdown' })
  }
  await deploy('good')
  const { err } = await deploy('bad', { steps: [exit('first'), undo] })
  assert.match(err, /log shows a lock or a busy port.*run twice.*`order: stop-first`/)
  assert.match(err, /its visitors wait in every release/)

  const stopFirst = await deploy('bad', { flags: ['--compat=swarm'], steps: [exit('next'), undo] })
  assert.doesNotMatch(stopFirst.err, /run twice/)
})

test('a deploy warns if the old version fails with the same status as the new version', async (t) => {
  const { deploy, deleteTasks, mesh, service } = await start(t)
  const deployWith = (image: string, NewStatus: number, OldStatus: number) => {
    const ProbeRequests = [
      { TargetPort: 80, Host: 'a.test', Path: '/', Baselines: [{ NewStatus, OldStatus }] },
    ]
    const steps = [
      deleteTasks,
      () => mesh.putTask(image.padEnd(25, '0'), service().id, { ProbeRequests }),
    ]
    return deploy(image, { steps })
  }
  await deploy('good')
  const { code, err } = await deployWith('blind', 500, 500)
  assert.equal(code, 0, err)
  assert.match(err, /warning: s_web: both .* fail GET a.test\/ with status 500/)
  assert.doesNotMatch((await deployWith('api', 404, 404)).err, /both/)
  assert.doesNotMatch((await deployWith('slow', 503, 200)).err, /both/)
})

test("Traefik's labels get the defaults of a site only while the edge serves them", async (t) => {
  const { deploy, service, run } = await start(t)
  const router = {
    'traefik.http.routers.a.rule': 'Host(`a.test`)',
    'traefik.http.services.a.loadbalancer.server.port': '80',
  }
  const labels = { ...router, 'traefik.enable': 'true' }
  const tcp = {
    'traefik.enable': 'true',
    'traefik.tcp.routers.a.rule': 'HostSNI(`*`)',
    'traefik.tcp.services.a.loadbalancer.server.port': '80',
  }
  const settingsAfter = async ({ flags = [], ...options }: DeployOptions) => {
    const { code, err } = await deploy('i', { labels, ...options, flags: ['--detach', ...flags] })
    assert.equal(code, 0, err)
    const { UpdateConfig: update, RollbackConfig: rollback } = service().body.Spec
    return [update?.Order, update?.FailureAction, rollback?.Order].join(' ').trim()
  }

  for (const options of [
    { labels: tcp },
    { labels: router },
    { labels: { ...labels, 'traefik.enable': 'false' } },
    { volumes: ['/srv:/d'] },
    { flags: ['--compat=swarm'] },
  ]) {
    assert.equal(await settingsAfter(options), '', JSON.stringify(options))
  }
  assert.equal(await settingsAfter({}), 'stop-first rollback stop-first')

  assert.equal((await run('edge', 'disable')).code, 0)
  assert.equal(await settingsAfter({}), '')
})

test('only the deploy that first makes a site start-first names stop-first', async (t) => {
  const { deploy } = await start(t)
  const note = /beside the old task; .* set `order: stop-first`/
  assert.match((await deploy('one', { flags: ['--detach'] })).out, note)
  assert.doesNotMatch((await deploy('two', { flags: ['--detach'] })).out, note)
})

test('a site with a volume that is left down says so first, with the way back', async (t) => {
  const { deploy, deleteTasks, pause } = await start(t)
  const volumes = ['/srv:/d']
  await deploy('good', { volumes })
  const { code, err } = await deploy('bad', { volumes, steps: [deleteTasks, pause] })
  assert.equal(code, 1)
  assert.match(
    err,
    /^error: the site of s_web is down; `meshctl stack rollback s` .*last backup: never\)\nwhy: .* is paused/m,
  )

  const served = await deploy('worse', { volumes, steps: [pause] })
  assert.match(served.err, /^error: the update of service s_web is paused/m)
})

test('a deploy says once that the new version serves, and only after a new task runs', async (t) => {
  const { deploy, addTask, deleteTasks, store, service, undo } = await start(t)
  const setState = (state: UpdateState) => () =>
    store({ ...service().body, UpdateStatus: statusOf(state) })
  const serving = /^s_web: the new version has begun to serve$/gm
  await deploy('first')

  const failing = [deleteTasks, addTask('bad', 'starting'), setState('updating'), deleteTasks, undo]
  assert.equal((await deploy('bad', { steps: failing })).out.match(serving), null)

  const steps = [
    deleteTasks,
    addTask('good', 'running'),
    setState('updating'),
    () => {},
    setState('completed'),
  ]
  assert.equal((await deploy('good', { steps })).out.match(serving)?.length, 1)
})

test('a crash loop fails a first deploy, with the log of a task that has left the history', async (t) => {
  const { deploy, addTask, deleteTasks } = await start(t)
  const twoSeconds = Array.from({ length: 10 }, () => () => {})
  const steps = [
    ...twoSeconds,
    deleteTasks,
    addTask('first', 'failed'),
    deleteTasks,
    addTask('second', 'failed'),
  ]
  const { code, err } = await deploy('bad', { flags: ['--timeout=4s'], steps })
  assert.equal(code, 6)
  assert.deepEqual(err.match(/output of task [a-z]+/g), ['output of task first'])
})

test('a timeout shows the log of a task that never became ready', async (t) => {
  const { deploy, addTask } = await start(t)
  await deploy('good')
  const { err } = await deploy('bad', {
    flags: ['--timeout=1s'],
    steps: [addTask('slow', 'starting')],
  })
  assert.match(err, /last output of task slow/)
})

test('a deploy whose task fails its request shows the status, and what replaces the request', async (t) => {
  const { deploy, mesh, service } = await start(t)
  await deploy('good')
  const Err = 'GET a.test/ on port 80 got status 500'
  const Status = { Timestamp, State: 'starting', Err, Cause: { Code: 'request-failed' } } as const
  const steps = [() => mesh.putTask('failing'.padEnd(25, '0'), service().id, { Status })]
  const { err } = await deploy('bad', { flags: ['-q', '--timeout=1s'], steps })
  assert.match(err, /got status 500.*\n.*give it a health check/)
})

test('a rollback names the guard that it removes, also if the port had changed', async (t) => {
  const { deploy, undo } = await start(t)
  await deploy('good')
  for (const route of ['a.test:80', 'a.test:81']) {
    const labels = { 'mesh.route': route, ...password }
    const { err } = await deploy('bad', { labels, flags: ['-q'], steps: [undo] })
    assert.match(err, /rollback of s_web removed a guard .*https:\/\/a.test .*guarded by password/)
  }

  await deploy('good', { labels: { ...site, ...password } })
  const kept = await deploy('bad', {
    labels: { 'mesh.route': 'a.test:81', ...password },
    steps: [undo],
  })
  assert.doesNotMatch(kept.err, /removed a guard/)
})

test('a repeated deploy fails if the update of the first attempt is rolled back', async (t) => {
  const { deploy, undo } = await start(t)
  await deploy('good')
  await deploy('bad', { flags: ['--detach'] })
  const { code, out } = await deploy('bad', { steps: [undo] })
  assert.match(out, /^no changes\ndeploying release 2\n/)
  assert.equal(code, 7)
})

test('a site that is left down gets the two settings as advice, unless it writes data', async (t) => {
  const { deploy, deleteTasks, pause } = await start(t)
  const flags = ['--compat=swarm']
  await deploy('good', { flags })
  const down = await deploy('bad', { flags, steps: [deleteTasks, pause] })
  assert.match(down.err, /try: .*`order: start-first` and `failure_action: rollback`/)

  const { err } = await deploy('worse', { volumes: ['/srv:/d'], steps: [deleteTasks, pause] })
  assert.match(err, /is paused/)
  assert.doesNotMatch(err, /start-first/)
})

test('a deploy whose version a later deploy replaces does not succeed', async (t) => {
  const { deploy } = await start(t)
  await deploy('good')
  const stored = Promise.withResolvers<void>()
  const earlier = deploy('bad', { steps: [stored.resolve] })
  await stored.promise
  await deploy('later', { flags: ['--detach'] })

  const { code, err } = await earlier
  assert.equal(code, 1)
  assert.match(err, /release 2 of stack s was replaced by a later deploy/)
})

test('two first deploys at once share their network and their service', async (t) => {
  const { deploy } = await start(t)
  for (const { code, out, err } of await Promise.all([deploy('good'), deploy('good')])) {
    assert.match(out, /create network s_default/)
    assert.equal(code, 0, err)
  }
})

test('a timeout says that the update continues', async (t) => {
  const { deploy, service, store } = await start(t)
  await deploy('good')
  const steps = [() => store({ ...service().body, UpdateStatus: statusOf('updating') })]
  const { err } = await deploy('slow', { flags: ['--timeout=1s'], steps })
  assert.match(err, /did not converge[^]*The update continues/)
})

test('a pause suggests a rollback only if the service has a previous spec', async (t) => {
  const { deploy, pause } = await start(t)
  assert.match((await deploy('first', { steps: [pause] })).err, /then update it again$/m)
  assert.match((await deploy('second', { steps: [pause] })).err, /then update it again$/m)

  const working = await start(t)
  await working.deploy('good')
  const { err } = await working.deploy('bad', { steps: [working.pause] })
  assert.match(err, /or run `meshctl service rollback/)
})
