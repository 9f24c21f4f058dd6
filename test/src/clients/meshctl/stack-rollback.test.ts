// What `stack rollback` deploys, what it leaves as it is today, and when it stops.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { describeVolumes } from '#api/volumes/volume-status.ts'
import { restorePointOf, storeRestorePoint } from '#model/volumes/restore-point.ts'
import { createVolume } from '#model/volumes/volume.ts'
import { startReleasedStack } from '#test/support/released-stack.ts'

test('stack rollback undoes the last deploy that changed something', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, images, states } = stack
  await deploy({ db: 'db:1', web: 'web:1', worker: 'worker:1' })
  await deploy({ db: 'db:2', web: 'web:1', worker: 'worker:1' })
  const last = { db: 'db:2', web: 'web:2', worker: 'worker:2' }
  await deploy(last)
  assert.equal((await deploy(last)).out, 'no changes\n')

  const plan = await ok('stack rollback --dry-run s')
  assert.match(plan, /^return to what ran before release 3\n/)
  assert.match(plan, /^roll back service s_web\n {2}~ Image: web:2 → web:1\n/m)
  assert.equal(images(), 'db:2 web:2 worker:2')

  assert.match(await ok('stack rollback s'), /stack s rolled back\n$/)
  assert.equal(images(), 'db:2 web:1 worker:1')
  assert.equal(states()[0], '4 succeeded')
})

test('a rollback after a rollback is refused, and prints the history', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, run, images } = stack
  for (const web of ['web:1', 'web:2', 'web:3']) await deploy({ web })
  await ok('stack rollback -d s')

  const { code, out, err } = await run('stack rollback -d s')
  assert.deepEqual([code, images()], [4, 'web:2'])
  assert.match(out, /^RELEASE .*\n4 .* rollback\n3 /)
  assert.match(err, /rolled back already[^]*`meshctl stack rollback --to NUMBER s`/)

  await ok('stack rollback -d --to 1 s')
  assert.equal(images(), 'web:1')
})

test('a hot fix that went back leaves the way back as it was', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, images, states } = stack
  await deploy({ db: 'db:1', web: 'web:1' })
  await deploy({ db: 'db:1', web: 'web:2' })
  await deploy({ db: 'db:3', web: 'bad:1' })
  assert.deepEqual([states()[0], images()], ['3 went back', 'db:1 web:2'])

  await ok('stack rollback -d s')
  assert.equal(images(), 'db:1 web:1')
})

test('--to deploys a release only if it has succeeded', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, run, images, states } = stack
  for (const web of ['web:1', 'bad:1', 'web:3']) await deploy({ web })

  for (const [number, error] of [
    ['2', /release 2 of stack s has not succeeded\nwhy: its state is "went back"/],
    ['3', /already runs release 3/],
    ['9', /stack s has no release 9/],
    ['0', /--to/],
    ['last', /--to/],
  ] as const) {
    const { code, err } = await run(`stack rollback -d --to ${number} s`)
    assert.notEqual(code, 0)
    assert.match(err, error)
  }
  assert.equal(states().length, 3)

  assert.match(await ok('stack rollback --to 1 s'), /^return to release 1\n/)
  assert.equal(images(), 'web:1')
  await ok('stack rollback --to 3 s')
  assert.equal(images(), 'web:3')
})

test('a first release has no way back, and --data needs a restore point', async () => {
  await using stack = await startReleasedStack()
  const { deploy, run, states } = stack
  await deploy({ web: 'web:1' })
  assert.match((await run('stack rollback -d s')).err, /nothing ran before release 1/)

  await deploy({ web: 'web:2' })
  for (const flags of ['--data', '--data --to 1']) {
    const { code, err } = await run(`stack rollback -dy ${flags} s`)
    assert.equal(code, 4)
    assert.match(err, /no restore point of that version/)
  }
  assert.equal(states().length, 2)
})

/** Starts a stack whose release 1 has a volume. `deployWeb` also finishes the copy that it begins. */
async function startWithVolume() {
  const stack = await startReleasedStack()
  const { mesh } = stack
  const point = () => restorePointOf(mesh.view().catalog, 's')
  const deployWeb = async (image: string, key = 'one'): Promise<void> => {
    const web = { image, secrets: ['key'] }
    await stack.deploy({ db: { image: 'db:1', volumes: ['/srv/db:/data'] }, web }, { key })
    const begun = point()
    if (begun === undefined) return
    const ready = { ...begun, Phase: 'ready', FinishedAtMs: Date.now() } as const
    mesh.apply([storeRestorePoint(mesh.view().catalog, 's', ready) ?? assert.fail()])
  }

  mesh.useDocker()
  await deployWeb('web:1')
  const volume = { Name: '/srv/db', Home: mesh.self, Epoch: 1, Services: ['s_db'] }
  mesh.apply([createVolume('db', volume)])
  return Object.assign(stack, { point, deployWeb })
}

test('a rollback makes no restore point, and --data after it returns only the data', async () => {
  await using stack = await startWithVolume()
  const { deployWeb, ok, run, point } = stack
  await deployWeb('web:2')
  const made = point()

  const { code, err } = await run('stack rollback -d s')
  assert.deepEqual([code, point()], [0, made])
  assert.match(err, /leaves the data as it is; `meshctl stack rollback --data --to 1 s`/)
  const history = await ok('stack history --format {{.ID}}:{{.RestorePoint}} s')
  assert.equal(history, '3:no\n2:yes\n1:no\n')
  const copies = describeVolumes(stack.mesh.view()).flatMap(({ Copies }) => Copies)
  assert.partialDeepStrictEqual(copies, [{ Kind: 'restore-point', Owner: 's', Release: 2 }])

  const plan = await ok('stack rollback --data --dry-run s')
  assert.match(plan, /^return to release 3\nreturn \/srv\/db to the restore point /)
})

test('after a hot fix that went back, the offer of the data names the same release as the plan', async () => {
  await using stack = await startWithVolume()
  const { deployWeb, ok, run } = stack
  await deployWeb('web:2')
  await deployWeb('bad:1')

  const { out, err } = await run('stack rollback --dry-run s')
  assert.match(out, /→ web:1/)
  const [, command = ''] = /`meshctl (stack rollback --data[^`]+)`/.exec(err) ?? []
  assert.match(await ok(`${command} --dry-run`), /→ web:1/)
})

test('--data takes the restore point of the resulting specs, with its secrets', async () => {
  await using stack = await startWithVolume()
  const { deployWeb, ok, point } = stack
  await deployWeb('web:2', 'two')
  const underFirst = point()?.Id
  await deployWeb('web:3', 'two')
  await deployWeb('bad:1', 'two')

  // The code stays after a release that went back.
  const plan = await ok('stack rollback --data --dry-run s')
  assert.match(plan, /^return to what ran before release 4\nreturn \/srv\/db /)

  assert.doesNotMatch(await ok('stack rollback --to 1 --dry-run s'), /Secrets/)
  assert.match(await ok('stack rollback --to 1 --data -dy s'), /web:3 → web:1[^]*Secrets/)
  assert.deepEqual([point()?.Id, point()?.Rollback?.Release], [underFirst, 's/5'])
})

test('a rollback stops the services that are new, and brings back those that were pruned', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, images } = stack
  await deploy({ web: 'web:1', old: 'old:1' })
  await deploy({ web: 'web:1', new: 'new:2' }, { flags: '-d --prune' })
  assert.equal(await ok('service ls --format {{.Name}}'), 's_new\ns_web\n')

  const plan = await ok('stack rollback s')
  assert.match(plan, /^bring back service s_old\nstop service s_new, which was created since$/m)
  assert.equal(images(), 'old:1 web:1')
})

const jobsOf = (tag: number) => ({
  migrate: { image: `migrate:${tag}`, deploy: { mode: 'replicated-job' } },
  nightly: {
    image: `nightly:${tag}`,
    deploy: { mode: 'replicated-job', labels: { 'mesh.job.schedule': '@yearly' } },
  },
  web: {
    image: `web:${tag}`,
    depends_on: { migrate: { condition: 'service_completed_successfully' } },
  },
})

test('a rollback gives each job its earlier spec, and runs none', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, images, service } = stack
  await deploy(jobsOf(1))
  await deploy(jobsOf(2))
  const runs = () =>
    ['s_migrate', 's_nightly'].map((name) => {
      const { JobIteration, LastExecution, NextExecution } = service(name).body.JobStatus ?? {}
      return { JobIteration, LastExecution, NextExecution }
    })
  const before = runs()
  assert.equal(before[0]?.JobIteration?.Index, 1)

  await ok('stack rollback s')
  assert.equal(images(), 'migrate:1 nightly:1 web:1')
  assert.deepEqual(runs(), before)
})

const withData = (image: string) => ({ web: { image, secrets: ['key'], configs: ['conf'] } })

test('a config returns, and so does a secret that the last deploy has changed', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, contentOf } = stack
  await deploy(withData('web:1'))
  await deploy(withData('web:2'), { key: 'two', conf: 'two' })
  const contents = () => [contentOf('s_web', 'secret'), contentOf('s_web', 'config')]
  assert.deepEqual(contents(), ['two', 'two'])

  await ok('stack rollback s')
  assert.deepEqual(contents(), ['one', 'one'])

  // The files of the undone deploy are a change again, and those before it are none.
  assert.doesNotMatch((await deploy(withData('web:1'), { flags: '--dry-run' })).out, /Image/)
  await deploy(withData('web:2'), { key: 'two', conf: 'two' })
  assert.deepEqual(contents(), ['two', 'two'])
})

test("a secret keeps today's content if it was rotated since, or an earlier deploy has changed it", async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, contentOf, images } = stack
  await deploy(withData('web:1'))
  await deploy(withData('web:2'), { key: 'two', conf: 'two' })
  await deploy(withData('web:3'), { key: 'two', conf: 'two' })
  await ok('stack rollback -d --to 1 s')
  assert.deepEqual([contentOf('s_web', 'secret'), contentOf('s_web', 'config')], ['two', 'one'])

  await deploy(withData('web:5'), { key: 'five' })
  await ok('secret rotate -d s_key -', { input: 'rotated' })
  await ok('stack rollback -d s')
  assert.deepEqual([images(), contentOf('s_web', 'secret')], ['web:1', 'rotated'])
})

const scaled = (image: string, replicas: number) => ({ image, deploy: { replicas } })

test("a rollback returns the files' count, and leaves a person's count, stop and restart", async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, images, service } = stack
  await deploy({ a: scaled('a:1', 1), b: scaled('b:1', 1), c: 'c:1', d: 'd:1' })
  await deploy({ a: scaled('a:2', 2), b: scaled('b:2', 2), c: 'c:2', d: 'd:2' })
  for (const line of ['scale -d s_b=3', 'stop -d s_c', 'restart -d s_d']) {
    await ok(`service ${line}`)
  }

  await ok('stack rollback -d s')
  assert.equal(images(), 'a:1 b:1 c:1 d:1')
  const counts = ['s_a', 's_b'].map((name) => service(name).body.Spec.Mode?.Replicated?.Replicas)
  assert.deepEqual(counts, [1, 3])
  assert.equal(service('s_c').mesh.isStopped, true)
})

test("a spec with one writer does not get today's replicas", async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, service } = stack
  await deploy({ web: { image: 'web:1', volumes: ['/srv/web:/data'] } })
  await deploy({ web: 'web:2' })
  await ok('service scale -d s_web=3')

  await ok('stack rollback -dy s')
  assert.equal(service('s_web').body.Spec.Mode?.Replicated?.Replicas, 1)
})

test('a rollback stops at a risk for each change by hand that it would undo', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, run, images, service } = stack
  await deploy({ a: 'a:1', b: 'b:1' })
  await deploy({ a: 'a:2', b: 'b:2' })
  await ok('service update -d --env-add DEBUG=1 s_a')
  await ok('service create -d --name s_c --label com.docker.stack.namespace=s c:1')

  const { code, out, err } = await run('stack rollback -dy s')
  assert.notEqual(code, 0)
  assert.match(out + err, /Env.* of s_a was changed by hand, and would be undone/)
  assert.match(out + err, /s_c was created by hand, and would stop/)
  assert.doesNotMatch(out + err, /by-hand:s_b/)
  assert.equal(images(), 'a:2 b:2 c:1')

  await ok('stack rollback -d --accept by-hand:s_a --accept by-hand:s_c s')
  assert.deepEqual([images(), service('s_a').template.env], ['a:1 b:1', []])
})

test("an earlier release is pulled with today's credentials", async () => {
  await using stack = await startReleasedStack()
  using folder = mkdtempDisposableSync(join(tmpdir(), 'login-'))
  for (const [at, user] of ['expired', 'today'].entries()) {
    const auths = { 'registry.test': { auth: btoa(`${user}:password`) } }
    writeFileSync(join(folder.path, 'config.json'), JSON.stringify({ auths }))
    const options = {
      flags: '-d --with-registry-auth --resolve-image=never',
      env: { DOCKER_CONFIG: folder.path },
    }
    await stack.deploy({ web: `registry.test/web:${at + 1}` }, options)
  }
  const plan = await stack.call('GET', '/mesh/releases/s/rollback')
  assert.match(plan.text, /registry.test\/web:1/)
  assert.doesNotMatch(plan.text, /RegistryAuth/)

  await stack.ok('stack rollback -d s')
  const { Image, PullOptions } = stack.service('s_web').body.Spec.TaskTemplate.ContainerSpec
  assert.equal(Image, 'registry.test/web:1')
  assert.match(atob(PullOptions?.RegistryAuth ?? ''), /"today"/)
})

test('a rollback that fails pauses, and a deploy replaces it', async () => {
  await using stack = await startReleasedStack()
  const { deploy, run, mesh, images, states } = stack
  await deploy({ web: 'web:1' })
  await deploy({ web: 'web:2' })
  mesh.failingImages.add('web:1')

  const { code, err } = await run('stack rollback s')
  assert.deepEqual([code, states()[0], images()], [1, '3 paused', 'web:1'], err)
  assert.match(err, /paused/)

  await deploy({ web: 'web:2' })
  assert.deepEqual(states().slice(0, 2), ['4 succeeded', '3 replaced'])
})

test('service rollback stays the command for one service, and makes no release', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, images, states } = stack
  await deploy({ a: 'a:1', b: 'b:1' })
  await deploy({ a: 'a:2', b: 'b:2' })
  await ok('service rollback -d s_a')
  assert.deepEqual([images(), states().length], ['a:1 b:2', 2])

  await ok('stack rollback -d s')
  assert.equal(images(), 'a:1 b:1')
})

test('stack rollback asks before it changes the image or a secret of a service that writes data', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, run, images } = stack
  const db = { image: 'db:1', volumes: ['/srv/db:/data'], secrets: ['key'] }
  await deploy({ db })
  await deploy({ db: { ...db, user: 'db' } })
  await ok('stack rollback -d s')

  await deploy({ db }, { key: 'two' })
  assert.match((await run('stack rollback -d s')).err, /s_db writes data[^]*add --yes/)
  await ok('stack rollback -d s', { line: 'y' })

  await deploy({ db }, { key: 'two' })
  await deploy({ db: { ...db, image: 'db:2' } }, { key: 'two' })
  assert.equal((await run('stack rollback -d s')).code, 1)
  assert.equal(images(), 'db:2')
  await ok('stack rollback -d --yes s')
  assert.equal(images(), 'db:1')
})

test('stack rollback stops before it removes a guard, also with --yes', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, run, images } = stack
  await ok('edge enable')
  const labels = { 'mesh.route': 'shop.test:80' }
  await deploy({ web: { image: 'web:1', deploy: { labels } } })
  const guarded = { ...labels, 'mesh.route.allow': '10.0.0.0/8' }
  await deploy({ web: { image: 'web:2', deploy: { labels: guarded } } })

  assert.match((await run('stack rollback -d --yes s')).err, /add --accept /)
  assert.equal(images(), 'web:2')
})

test('a rollback across a rename asks before the earlier image gets the data', async () => {
  await using stack = await startReleasedStack()
  const { deploy, run } = stack
  const volumes = ['/srv/site:/data']
  await deploy({ web: { image: 'web:1', volumes } })
  await deploy({ site: { image: 'web:2', volumes } }, { flags: '-d --prune' })

  const { code, err } = await run('stack rollback -d s')
  assert.equal(code, 1)
  assert.match(err, /s_web writes data, which is not rolled back/)
})
