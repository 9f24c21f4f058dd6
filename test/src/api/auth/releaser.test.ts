// The releaser of the stack `shop`, beside the stack `shop_admin`, through meshctl and the API.
import assert from 'node:assert/strict'
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { parse } from 'yaml'
import { newObject, updateChange } from '#model/catalog-object.ts'
import { latestUsersOf, renewalCommand } from '#model/cluster/user.ts'
import { namespaceLabel } from '#model/docker.ts'
import { deployLabel, serviceByName } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { startImageCluster } from '#test/support/images/image-cluster.ts'
import { blobOf, pushTestImage, testImage } from '#test/support/images/test-image.ts'
import { userCallerOf } from '../user-caller.ts'

const shop = `
services:
  worker:
    image: shop:1
    environment: { VERSION: '\${VERSION:-1}' }
  web:
    image: shop:1
    environment: { VERSION: '\${VERSION:-1}' }
    secrets: [key]
    deploy: { labels: { mesh.route: 'shop.test:80' } }
secrets:
  key: { environment: KEY }
`

const neighbour = `
services:
  web:
    image: marker:1
    environment: { A: marker }
    secrets: [key]
    configs: [file]
    deploy: { labels: { mesh.route: 'marker.test:80', mesh.route.middlewares: marker } }
secrets:
  key: { environment: KEY, labels: { a: marker } }
configs:
  file: { content: marker, labels: { a: marker } }
networks:
  default: { labels: { a: marker } }
`

/** Deploys both stacks as an admin. Later requests are the releaser's, unless they run in `asAdmin`. */
async function start(file = shop) {
  const caller = { kind: 'local' } as const
  const cluster = await startImageCluster(caller)
  const { api, client, mesh } = cluster
  const releaser = await userCallerOf(api, 'releaser')

  const asAdmin = <T>(action: () => Promise<T>): Promise<T> => {
    Object.assign(caller, { kind: 'local' })
    return action().finally(() => Object.assign(caller, releaser))
  }
  const run = (command: string, env = {}) =>
    cluster.meshctl(command.split(' '), { env: { KEY: 'first', ...env } })
  const deploy = (text: string, env = {}, rest = 'shop') => {
    const path = join(cluster.root, 'compose.yaml')
    writeFileSync(path, text)
    return run(`stack deploy --detach -c ${path} ${rest}`, env)
  }
  type Command = () => ReturnType<typeof run>
  const passes = async (command: Command): Promise<void> => {
    const { code, err } = await command()
    assert.equal(code, 0, err)
    // The new tasks count as a version that has worked.
    cluster.skip(60_000)
  }
  /** Checks that a command fails with this error, and writes nothing. */
  const isRefused = async (command: Command, error: RegExp): Promise<void> => {
    const { index } = mesh.view().catalog
    const { code, err } = await command()
    assert.match(err, error)
    assert.notEqual(code, 0)
    assert.equal(mesh.view().catalog.index, index)
  }

  const neighboursDigest = await asAdmin(async () => {
    await api.call('POST', '/mesh/edge', { Enabled: true })
    await pushTestImage(client, 'shop:1', testImage(['shop']))
    const digest = await pushTestImage(client, 'marker:1', testImage(['marker']))
    await passes(() => deploy(file))
    await passes(() => deploy(neighbour, {}, 'shop_admin'))
    return digest
  })
  const service = (name: string) => serviceByName(mesh.view().catalog, name) ?? assert.fail(name)
  return Object.assign(cluster, {
    asAdmin,
    run,
    deploy,
    passes,
    isRefused,
    service,
    neighboursDigest,
  })
}

test('a releaser deploys a new image, variable and secret, and rolls them back', async () => {
  await using cluster = await start()
  const { run, deploy, passes, service } = cluster
  const before = service('shop_web').template

  const digest = await pushTestImage(cluster.client, 'shop:2', testImage(['shop', 'two']))
  await passes(() => deploy(shop.replaceAll('shop:1', 'shop:2'), { VERSION: '2', KEY: 'second' }))
  const { image, env, settings } = service('shop_web').template
  assert.deepEqual([image, env], [`shop:2@${digest}`, ['VERSION=2']])
  assert.notDeepEqual(settings.Secrets, before.settings.Secrets)

  await passes(() => run('stack rollback --detach shop'))
  assert.deepEqual(service('shop_web').template, before)
  await passes(() => run('service restart --detach shop_web'))
  await passes(() => run('service update --detach --image shop:2 shop_web'))
})

test('a refused deploy names the service, the field and the cure, and changes nothing', async () => {
  await using cluster = await start()
  const withKey = (line: string): string =>
    shop.replace('    secrets:', `    ${line}\n    secrets:`)
  const refusals: (readonly [file: string, error: string])[] = [
    [withKey('volumes: [/srv:/srv]'), 'change Mounts./srv.* of service shop_web'],
    [withKey("ports: ['81:80']"), 'change Ports.81:80/tcp of service shop_web'],
    [withKey('stop_grace_period: 61m'), 'raise StopGracePeriod of service shop_web'],
    [shop.replace('shop.test', 'marker.test'), 'change Labels.mesh.route of service shop_web'],
    [shop.replace('{ labels', '{ replicas: 2, labels'), 'change Replicas of service shop_web'],
    [shop.replace('shop:1', 'marker:1'), 'change Image of service shop_worker'],
    [shop.replace('worker', 'other'), 'create service shop_other'],
    [shop.replace('worker', 'admin_web'), 'create service shop_admin_web'],
    [shop.replaceAll('key', 'admin_key'), 'create or change the secret shop_admin_key'],
    [shop.replace('KEY }', 'KEY, labels: { a: b } }'), 'change Labels of the secret shop_key'],
    [shop.replace('KEY }', 'KEY, template_driver: golang }'), 'change Templating of the secret'],
    [
      shop.replace('environment: KEY', 'external: true, name: shop_admin_key'),
      'change Secrets.* of service shop_web',
    ],
    [
      `${withKey('networks: [default, shop_admin_default]')}networks: { shop_admin_default: { external: true } }`,
      'change Networks.shop_admin_default of service shop_web',
    ],
    [shop.replace(/ {2}worker:[^]*? {2}web:/, '  web:'), 'remove service shop_worker'],
  ]
  for (const [file, error] of refusals) {
    await cluster.isRefused(
      () => cluster.deploy(file, { VERSION: '2', KEY: 'second' }, '--prune shop'),
      new RegExp(`a releaser cannot ${error}[^]*ask an admin`),
    )
  }
})

test('a file with a new network gets one error, which names the service', async () => {
  await using cluster = await start()
  const joined = shop.replace('    secrets:', '    networks: [default, back]\n    secrets:')
  const { code, err } = await cluster.deploy(`${joined}networks: { back: {} }`)
  const errors = err.match(/^error: .*/gm) ?? []
  assert.deepEqual([code, errors.length], [1, 1], err)
  assert.match(err, /a releaser cannot change Networks.shop_back of service shop_web/)
})

test('a releaser cannot set the number of a release, so the next deploy can be rolled back', async () => {
  await using cluster = await start()
  const { run, deploy, passes, service } = cluster
  const label = `${deployLabel}=${'9'.repeat(15)}`
  await passes(() => run(`service update --detach --label-add ${label} shop_web`))
  assert.equal(service('shop_web').labels[deployLabel], '1')

  await passes(() => deploy(shop, { VERSION: '2' }))
  await passes(() => run('stack rollback --detach shop'))
  for (const name of ['shop_web', 'shop_worker']) {
    assert.deepEqual(service(name).template.env, ['VERSION=1'])
  }
})

test("a releaser's deploy says why a task is pending", async () => {
  await using cluster = await start()
  const picky =
    '  db: { image: "shop:1", deploy: { placement: { constraints: [node.labels.a==b] } } }'
  const input = shop.replace('services:', `services:\n${picky}`)
  cluster.mesh.pendingServices.set('shop_db', 'no suitable node')
  await cluster.asAdmin(() => cluster.passes(() => cluster.deploy(input)))

  const command = 'stack deploy --timeout 3s -c - shop'.split(' ')
  const options = { input, env: { KEY: 'first' }, hasVirtualTime: true }
  const { code, out, err } = await cluster.meshctl(command, options)
  assert.equal(code, 6, err)
  assert.match(out, /shop_db: tasks are waiting for a node:\n \* .*node\.labels\.a==b.*\nhint: /)
})

test("no list has a neighbour's marker, and its objects look like missing objects", async () => {
  await using cluster = await start()
  const { api, asAdmin } = cluster
  const { Token } = (await asAdmin(() => api.call('GET', '/mesh/routes?since='))).json as {
    Token: string
  }
  const lists =
    'services tasks networks secrets configs mesh/images mesh/routes mesh/routes/outages'
  for (const path of lists.split(' ')) {
    const { status, text } = await api.call('GET', `/${path}`)
    assert.equal(status, 200)
    assert.doesNotMatch(text, /marker|shop_admin/, path)
    assert.match((await asAdmin(() => api.call('GET', `/${path}`))).text, /marker/, path)
  }
  const { text: releases } = await api.call('GET', '/mesh/releases')
  assert.deepEqual(releases.match(/shop\w*/g), ['shop'])
  assert.match((await asAdmin(() => api.call('GET', '/mesh/releases'))).text, /shop_admin/)
  const { text: delta } = await api.call('GET', `/mesh/routes?since=${Token}`)
  assert.match(delta, /shop_web/, "another caller's token gets the whole list")
  assert.doesNotMatch(delta, /marker/)

  const { id, name, version, body } = cluster.service('shop_admin_web')
  const [task] = tasksOfService(cluster.mesh.view().catalog, id)
  const services = [name, id.slice(0, 12), id]
  const references = {
    'GET /services/{}': services,
    'GET /services/{}/logs?stdout=1': services,
    'GET /services/{}/explanation': services,
    'GET /services/{}/traffic': services,
    'GET /tasks?filters={"service":["{}"]}': [name],
    'GET /tasks/{}': [task?.id ?? assert.fail()],
    'GET /tasks/{}/logs?stdout=1': [task?.id ?? assert.fail()],
    'GET /secrets/{}': ['shop_admin_key'],
    'GET /configs/{}': ['shop_admin_file'],
    'GET /networks/{}?verbose=1': ['shop_admin_default'],
    'GET /distribution/{}/json': ['marker:1'],
    'POST /mesh/images/{}/ports': ['marker:1'],
    'GET /mesh/releases/{}': ['shop_admin'],
    'POST /mesh/releases/{}': ['shop_admin'],
    'GET /mesh/releases/{}/ticket': ['shop_admin'],
    'GET /mesh/releases/{}/progress?number=1': ['shop_admin'],
    'GET /mesh/releases/{}/rollback?to=1': ['shop_admin'],
    'POST /mesh/releases/{}/rollback': ['shop_admin'],
    'POST /services/{}/registry-auth': services,
    'GET /mesh/restore-points/{}': ['shop_admin', id],
    [`POST /services/{}/update?version=${version}`]: services,
    'POST /secrets/{}/update?version=1': ['shop_admin_key'],
  }
  const claimed = { Name: name, Labels: { [namespaceLabel]: 'shop' } }
  const bodies: Readonly<Record<string, object>> = {
    '/mesh/releases/{}': { Ticket: 1, Digest: '', Services: [], Pruned: [name], Staged: [] },
    '/mesh/releases/{}/rollback': { To: 1, Newest: 1 },
  }
  for (const [request, hidden] of Object.entries(references)) {
    const [method = '', path = ''] = request.split(' ')
    const spec = path.startsWith('/services')
      ? { ...body.Spec, ...claimed }
      : (bodies[path] ?? claimed)
    const answerTo = async (reference: string): Promise<string> => {
      const reply = await api.call(
        method,
        path.replace('{}', reference),
        method === 'POST' ? spec : undefined,
      )
      assert.equal(reply.status, 404, request)
      return reply.text.replaceAll(reference, 'NAME')
    }
    for (const reference of hidden) {
      assert.equal(await answerTo(reference), await answerTo('absent'))
    }
  }
})

test('a releaser sees its own tasks, and an external network that its stack uses', async () => {
  await using cluster = await start()
  const { api, mesh, asAdmin, run, deploy, passes, service } = cluster
  const [task] = tasksOfService(mesh.view().catalog, service('shop_web').id)
  assert.equal((await api.call('GET', `/tasks/${task?.id}`)).status, 200)

  await asAdmin(() => passes(() => run('network create --driver overlay shared')))
  assert.equal((await api.call('GET', '/networks/shared')).status, 404)
  const file = `${shop}networks: { default: { external: true, name: shared } }`
  await asAdmin(() => passes(() => deploy(file)))
  await passes(() => deploy(file, { VERSION: '2' }))
})

test("a dry run does not confirm a guess of a neighbour's secret", async () => {
  await using cluster = await start()
  const Labels = { [namespaceLabel]: 'shop_admin', a: 'marker' }
  const Spec = { Name: 'shop_admin_key', Labels, Data: btoa('first') }
  const guess = () => cluster.api.call('POST', '/mesh/secrets/put', { Spec, DryRun: true })
  assert.match((await cluster.asAdmin(guess)).text, /unchanged/)
  assert.equal((await guess()).status, 403)
})

test('a secret that another stack or a backup target uses keeps its content', async () => {
  await using cluster = await start()
  const { asAdmin, run, deploy, passes, isRefused } = cluster
  await asAdmin(() => passes(() => run('service create --detach --name other --secret shop_key a')))
  await isRefused(() => deploy(shop, { KEY: 'second' }), /a service of another stack uses it too/)
  await passes(() => deploy(shop, { VERSION: '2' }))

  await asAdmin(() => passes(() => run('service rm other')))
  const target = {
    Name: 'a',
    Address: 's3:host/a',
    Schedule: '@daily',
    TimeZone: 'UTC',
    Secret: 'shop_key',
  }
  cluster.mesh.apply([{ kind: 'create', object: newObject('backup-target', 'a', target, []) }])
  await isRefused(() => deploy(shop, { KEY: 'second' }), /a backup target/)
})

test("a secret keeps its content while another stack's paused update may return to it", async () => {
  await using cluster = await start()
  const { mesh, asAdmin, run, deploy, passes, isRefused, service } = cluster
  await asAdmin(() => passes(() => run('service create --detach --name other --secret shop_key a')))
  await asAdmin(() => passes(() => run('service update --detach --secret-rm shop_key other')))

  const { id, body } = service('other')
  const UpdateStatus = { State: 'paused', StartedAt: new Date().toISOString(), Message: '' }
  const object = mesh.view().catalog.get('service', id) ?? assert.fail()
  mesh.apply([updateChange(object, { ...body, UpdateStatus })])
  await isRefused(() => deploy(shop, { KEY: 'second' }), /a service of another stack uses it too/)
})

test("docker's update of an own secret passes without a write, unless a label differs", async () => {
  await using cluster = await start()
  const { ID, Version, Spec } = await cluster.client.call('GET /secrets/{}', 'shop_key')
  const { index } = cluster.mesh.view().catalog
  const path = `/secrets/${ID}/update?version=${Version.Index}`
  assert.equal((await cluster.api.call('POST', path, { ...Spec, Data: btoa('first') })).status, 200)
  assert.equal((await cluster.api.call('POST', path, { ...Spec, Labels: {} })).status, 403)
  assert.equal(cluster.mesh.view().catalog.index, index)
})

test('a push needs a repository that was pushed before, and that only own services run', async () => {
  await using cluster = await start(shop.replace('shop:1', 'postgres:17'))
  const { api, asAdmin, run, passes, isRefused } = cluster
  const Config = blobOf(testImage(['shop']).config).Digest
  const push = async (name: string) =>
    (await api.call('POST', `/mesh/images/${name}/push`, { Config })).text

  assert.match(await push('postgres:17'), /never pushed/)
  assert.match(await push('marker:1'), /no service of its stacks runs marker/)
  assert.match(await push('shop:2'), /"IsChanged":true/)
  await isRefused(
    () => run(`service update --detach --image shop@${cluster.neighboursDigest} shop_web`),
    /that digest was not pushed as shop/,
  )

  await asAdmin(() => cluster.createService('other', 'shop:1'))
  assert.match(await push('shop:3'), /another stack uses it too.*another image name/)
  // A rollback of that service would still follow the tag.
  await asAdmin(() => passes(() => run('service update --detach --image marker:1 other')))
  assert.match(await push('shop:1'), /another stack uses it too/)
})

test('a releaser may deploy a digest that another stack has pushed too', async () => {
  await using cluster = await start()
  const { client, asAdmin, run, passes } = cluster
  const image = testImage(['shared'])
  await asAdmin(() => pushTestImage(client, 'marker:2', image))
  const digest = await pushTestImage(client, 'shop:2', image)
  await asAdmin(() => pushTestImage(client, 'marker:3', image))
  await passes(() => run(`service update --detach --image shop@${digest} shop_web`))
})

test("neither a rollback nor a failing update undoes a deployer's change", async () => {
  await using cluster = await start()
  const { mesh, asAdmin, run, deploy, passes, isRefused, service } = cluster
  const changed = shop.replace('    secrets:', '    user: nobody\n    secrets:')
  await asAdmin(() => passes(() => deploy(changed, { VERSION: '2' })))

  for (const flags of ['', '--to 1 ', '--dry-run ']) {
    await isRefused(
      () => run(`stack rollback --detach ${flags}shop`),
      /cannot roll back shop_web[^]*would change User/,
    )
  }
  const posted = await cluster.api.call('POST', '/mesh/releases/shop/rollback', { Newest: 2 })
  assert.equal(posted.status, 403)
  const { id, version, body } = service('shop_web')
  const path = `/services/${id}/update?version=${version}&rollback=previous`
  assert.equal((await cluster.api.call('POST', path, {})).status, 403)

  // The deployer's update has paused, so the next update keeps the rollback target.
  for (const task of tasksOfService(mesh.view().catalog, id)) {
    mesh.putTask(task.id, id, { Status: { ...task.body.Status, State: 'pending' } })
  }
  const UpdateStatus = { State: 'paused', StartedAt: new Date().toISOString(), Message: '' }
  const object = mesh.view().catalog.get('service', id) ?? assert.fail()
  mesh.apply([updateChange(object, { ...body, UpdateStatus })])

  const key = join(cluster.root, 'key')
  writeFileSync(key, 'second')
  for (const command of [
    () => deploy(changed, { VERSION: '3' }),
    () => run('service update --detach --env-add A=1 shop_web'),
    () => run('service restart --detach shop_web'),
    () => run(`secret rotate shop_key ${key}`),
  ]) {
    await isRefused(command, /a failure would undo its change of User/)
  }
})

test("a releaser cannot replace a deployer's release, whose change its failure would undo", async () => {
  await using cluster = await start()
  const { mesh, asAdmin, deploy, isRefused } = cluster
  const changed = shop.replace('    secrets:', '    user: nobody\n    secrets:')
  mesh.pendingServices.set('shop_worker', 'no suitable node')
  await asAdmin(async () => assert.equal((await deploy(changed, { VERSION: '2' })).code, 0))
  await isRefused(() => deploy(changed, { VERSION: '3' }), /would undo its change of User/)
})

test('a releaser removes no service, neither by a request nor by a rollback', async () => {
  await using cluster = await start()
  const { api, mesh, asAdmin, run, deploy, passes, isRefused } = cluster
  const { index } = mesh.view().catalog
  const ticket = (await api.call('GET', '/mesh/releases/shop/ticket')).json as object
  const body = { ...ticket, Digest: '', Services: [], Pruned: ['shop_worker'], Staged: [] }
  const { status, text } = await api.call('POST', '/mesh/releases/shop', body)
  assert.deepEqual([status, mesh.view().catalog.index], [403, index])
  assert.match(text, /cannot stop or remove service shop_worker/)

  const more = shop.replace('services:', 'services:\n  cache: { image: "shop:1" }')
  await asAdmin(() => passes(() => deploy(more)))
  await isRefused(() => run('stack rollback --detach shop'), /stop or remove service shop_cache/)
  await asAdmin(() => passes(() => deploy(shop, {}, '--prune shop')))
  await isRefused(() => run('stack rollback --detach shop'), /cannot create service shop_cache/)
})

test('a service with the Docker socket stays as it is, and does not block its stack', async () => {
  const file = shop.replace(
    '    secrets:',
    '    volumes: [/var/run/docker.sock:/s:ro]\n    secrets:',
  )
  await using cluster = await start(file)
  const { run, deploy, passes, isRefused, service } = cluster
  const { version } = service('shop_web')

  const reason = /controls its node with its mount of \/var\/run\/docker.sock/
  await isRefused(() => deploy(file, { VERSION: '2' }), reason)
  await isRefused(() => deploy(file, { KEY: 'second' }), reason)
  await isRefused(() => run('service restart --detach shop_web'), reason)
  await assert.rejects(pushTestImage(cluster.client, 'shop:2', testImage(['two'])), /cannot push/)

  await passes(() => deploy(file.replace(':-1', ':-2'), {}, '--with-registry-auth shop'))
  await passes(() => run('service update --detach shop_web'))
  assert.deepEqual(service('shop_worker').template.env, ['VERSION=2'])
  assert.equal(service('shop_web').version, version)
})

test('user add warns of what a releaser cannot deploy, and only a releaser has stacks', async () => {
  await using cluster = await start(
    shop.replace('    secrets:', '    cap_add: [SYS_ADMIN]\n    secrets:'),
  )
  const { root, mesh, asAdmin, run, isRefused } = cluster
  const add = (flags: string) =>
    asAdmin(() => run(`user add ${flags} -o ${join(root, `key-${readdirSync(root).length}`)}`))

  const { err } = await add('ci --role releaser --stack shop --stack blog')
  assert.match(err, /stack blog has no services[^]*cannot change shop_web.*SYS_ADMIN/)
  assert.match((await asAdmin(() => run('user ls'))).out, /^ci +releaser .* blog, shop$/m)
  const user = latestUsersOf(mesh.view().catalog).find(({ Name }) => Name === 'ci') ?? assert.fail()
  assert.match(renewalCommand(user), /--role releaser --stack blog --stack shop/)
  assert.match((await add('ci --role releaser --stack blog --stack shop')).out, /^Renewed/)

  await isRefused(() => add('ci --role releaser --stack shop_admin'), /it has other stacks/)
  await isRefused(() => add('b --role releaser'), /--stack NAME/)
  await isRefused(() => add('b --role deployer --stack shop'), /only a releaser/)
})

test('user add warns of a site that could pose as another task on the bridge of its node', async () => {
  const internal = `${shop}networks: { default: { internal: true } }`
  const dropped = internal.replace('    secrets:', '    cap_drop: [NET_RAW]\n    secrets:')
  const warned: string[][] = []
  for (const file of [shop, internal, dropped]) {
    await using cluster = await start(file)
    const command = `user add ci --role releaser --stack shop -o ${join(cluster.root, 'ci')}`
    const { err } = await cluster.asAdmin(() => cluster.run(command))
    warned.push([...(err.match(/\w+(?= shares a bridge)/g) ?? [])])
  }
  assert.deepEqual(warned, [[], ['shop_web'], []])
})

const examples = join(import.meta.dirname, '../../../../docs/examples')

interface ExampleFile {
  readonly services: object
  readonly secrets?: Record<string, { file?: string; environment?: string; external?: true }>
}

for (const example of globSync('*/compose.yaml', { cwd: examples }).map(dirname)) {
  test(`a releaser can deploy the example ${example} again`, async () => {
    await using cluster = await start()
    const { root, asAdmin, run, passes } = cluster
    const dir = join(root, example)
    cpSync(join(examples, example), dir, { recursive: true })
    const text = readFileSync(join(dir, 'compose.yaml'), 'utf8')
    const { services, secrets = {} } = parse(text) as ExampleFile

    // Supply what the guide tells its reader to create.
    const variables = [...text.matchAll(/\$\{(\w+)(?:\}|:?\?)/g)].map(([, name]) => name)
    for (const [name, { file = name, environment, external }] of Object.entries(secrets)) {
      const path = join(dir, file)
      mkdirSync(dirname(path), { recursive: true })
      if (!existsSync(path)) writeFileSync(path, 'secret')
      if (external) await asAdmin(() => passes(() => run(`secret create ${name} ${path}`)))
      variables.push(environment)
    }
    const env = Object.fromEntries(variables.map((name) => [name, 'example.test']))

    const released = Object.keys(services)
    const deploy = (VERSION: string) => () => {
      // No task of this cluster becomes healthy or completes, so the deploy must not wait for one.
      const change = `{ environment: { VERSION: '${VERSION}' }, depends_on: !reset [] }`
      const lines = released.map((name) => `  ${name}: ${change}`)
      writeFileSync(join(dir, 'next.yaml'), ['services:', ...lines].join('\n'))
      return run(`stack deploy --detach -c ${dir}/compose.yaml -c ${dir}/next.yaml shop`, env)
    }
    await asAdmin(() => passes(() => run('service rm shop_web shop_worker')))
    await asAdmin(() => passes(deploy('1')))
    await passes(deploy('2'))
  })
}
