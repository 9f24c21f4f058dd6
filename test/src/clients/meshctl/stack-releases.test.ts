// What a deploy stores, and what meshctl shows of a stack's releases.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { releaseSpecKind } from '#model/releases/release-spec.ts'
import { tasksOfService } from '#model/task.ts'
import { startReleasedStack } from '#test/support/released-stack.ts'

const cellsOf = (table: string): string[][] =>
  table
    .trimEnd()
    .split('\n')
    .map((line) => line.trimEnd().split(/ {2,}/))

test('stack history lists each release, and stack ls the newest', async () => {
  await using stack = await startReleasedStack()
  const { deploy, tryDeploy, ok, run } = stack
  await deploy({ db: 'db:1', web: 'web:1' })
  await deploy({ db: 'db:1', web: 'web:2' })
  assert.equal((await tryDeploy({ db: 'db:1', web: 'bad:1' }, { flags: '-q' })).code, 7)
  await ok('service create -d --name other_a --label com.docker.stack.namespace=other a')
  assert.deepEqual(cellsOf(await ok('stack ls')), [
    ['NAME', 'SERVICES', 'RELEASE', 'STATE'],
    ['other', '1'],
    ['s', '2', '3', 'went back'],
  ])

  await ok('stack rollback -d --to 1 s')
  const rows = cellsOf(await ok('stack history s'))
  assert.ok(rows.slice(1).every(([, age]) => age?.endsWith(' ago')))
  assert.deepEqual(
    rows.map((cells) => cells.toSpliced(1, 1)),
    [
      ['RELEASE', 'USER', 'STATE', 'NEW IMAGES', 'RESTORE POINT', 'NOTE'],
      ['4', '(socket)', 'succeeded', 'web:1', 'no', 'rollback to 1'],
      ['3', '(socket)', 'went back', 'bad:1', 'no', 's_web has failed'],
      ['2', '(socket)', 'succeeded', 'web:2', 'no'],
      ['1', '(socket)', 'succeeded', 'db:1, web:1', 'no'],
    ],
  )
  assert.equal(await ok('stack history --format {{.ID}} s'), '4\n3\n2\n1\n')
  assert.match((await run('stack history absent')).err, /nothing found in stack: absent/)
})

test('the history marks a release whose network is gone, and its rollback is refused', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, run, images } = stack
  await deploy({ web: 'web:1' })
  await deploy({ web: { image: 'web:2', network_mode: 'host' } })
  await deploy({ web: { image: 'web:3', network_mode: 'host' } })
  await ok('network rm s_default')

  assert.match(await ok('stack history s'), /^2 .* no *\n1 .*cannot be deployed: .*network/m)
  assert.match(
    (await run('stack rollback -d --to 1 s')).err,
    /cannot be rolled back\nwhy: .*network/,
  )
  assert.equal(images(), 'web:3')
})

test('a stack keeps ten releases and the one that serves, with each spec once, until it is removed', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, mesh, states } = stack
  const countSpecs = (): number => mesh.view().catalog.list(releaseSpecKind).length
  for (let tag = 1; tag <= 12; tag++) await deploy({ db: 'db:1', web: `web:${tag}` })
  assert.deepEqual([states().length, states().at(-1)], [10, '3 succeeded'])
  // The oldest release has also what ran before it.
  assert.equal(countSpecs(), 1 + 11)

  for (let count = 0; count < 10; count++) await deploy({ db: 'db:1', web: 'bad:1' })
  assert.deepEqual(states().slice(-2), ['13 went back', '12 succeeded'])

  await ok('stack rm s')
  assert.deepEqual([states(), countSpecs()], [[], 0])
  assert.match((await deploy({ web: 'web:1' })).out, /^deploying release 1$/m)
})

test("a secret's new version reaches other services only once its release has succeeded", async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, mesh, contentOf, currentKey, states } = stack
  const deployWith = (image: string, key: string) =>
    deploy({ web: { image, secrets: ['key'] } }, { key })
  const contents = () => [contentOf('s_web', 'secret'), contentOf('other', 'secret'), currentKey()]
  await deployWith('web:1', 'one')
  await ok('service create -d --name other --secret s_key a')

  await deployWith('bad:1', 'two')
  assert.deepEqual([states()[0], ...contents()], ['2 went back', 'one', 'one', 'one'])

  mesh.runsUpdates = false
  await deployWith('web:3', 'three')
  assert.deepEqual([states()[0], ...contents()], ['3 deploying', 'three', 'one', 'one'])

  mesh.runsUpdates = true
  await ok('stack ls')
  assert.deepEqual([states()[0], ...contents()], ['3 succeeded', 'three', 'three', 'three'])
  assert.equal((await deployWith('web:3', 'three')).out, 'no changes\n')
})

const shop = {
  image: 'shop:1',
  ports: ['8080:80'],
  deploy: { labels: { 'mesh.route': 'shop.test:80' } },
}

test('a service that a rollback has left out has no task, route or port, and only a release starts it', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, run, call, mesh, service } = stack
  const observe = async () => ({
    tasks: tasksOfService(mesh.view().catalog, service('s_shop').id).length,
    hasRoute: (await call('GET', '/mesh/routes')).text.includes('shop.test'),
    hasPort: (await ok('service ls')).includes('8080'),
  })
  await ok('edge enable')
  await deploy({ web: 'web:1' })
  await deploy({ web: 'web:1', shop })
  assert.deepEqual(await observe(), { tasks: 1, hasRoute: true, hasPort: true })

  await ok('stack rollback -d s')
  const { code, err } = await run('service start -d s_shop')
  assert.equal(code, 4)
  assert.match(err, /no part of what its stack runs now\nwhy: release 3 has left it out/)
  for (const line of ['stack start -d s', 'service update -d --env-add A=1 s_shop']) await ok(line)
  assert.deepEqual(await observe(), { tasks: 0, hasRoute: false, hasPort: false })

  // Its port is free, and its name is not.
  await ok('service create -d --name other -p 8080:80 a')
  await ok('service rm other')
  assert.equal((await run('service create -d --name s_shop a')).code, 4)

  await deploy({ web: 'web:1', shop })
  assert.deepEqual(await observe(), { tasks: 1, hasRoute: true, hasPort: true })
})

test('a deploy that goes back leaves no route of its new service, and keeps the pruned one', async () => {
  await using stack = await startReleasedStack()
  const { deploy, tryDeploy, ok, call, images } = stack
  await ok('edge enable')
  await deploy({ web: 'web:1', old: 'old:1' })

  const web = { image: 'bad:1', depends_on: ['shop'] }
  const { code, err } = await tryDeploy({ web, shop }, { flags: '--prune' })
  assert.deepEqual([code, images()], [7, 'old:1 web:1'], err)
  assert.match(err, /stopped, because this deploy has created it: s_shop/)
  assert.doesNotMatch((await call('GET', '/mesh/routes')).text, /shop\.test/)
})

test('a renamed site takes the route and the port of the pruned one, without a warning', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, service, states } = stack
  await ok('edge enable')
  await deploy({ old: shop })

  const { err } = await deploy({ new: shop }, { flags: '-d --prune' })
  assert.doesNotMatch(err, /route|port/)
  assert.equal(states()[0], '2 succeeded')
  assert.equal(service('s_new').body.Endpoint.Ports?.[0]?.PublishedPort, 8080)
})

test('a count by hand carries over into a release, and another change by hand fails it', async () => {
  await using stack = await startReleasedStack()
  const { deploy, ok, mesh, service, images } = stack
  const deployAround = async (tag: number, line: string): Promise<string> => {
    mesh.isLeading = false
    await deploy({ a: `a:${tag}`, b: `b:${tag}` })
    await ok(line)
    mesh.isLeading = true
    return ok('stack history s')
  }
  await deploy({ a: 'a:1', b: 'b:1' })

  assert.match(await deployAround(2, 'service scale -d s_b=3'), /^2 .* succeeded/m)
  assert.equal(service('s_b').body.Spec.Mode?.Replicated?.Replicas, 3)

  const history = await deployAround(3, 'service update -d --image b:fix s_b')
  assert.match(history, /^3 .* s_b was changed by hand/m)
  assert.equal(images(), 'a:2 b:fix')
})
