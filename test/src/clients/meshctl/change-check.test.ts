// The check before a change, in each command, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl, type FakeIoOptions } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

const user = 'ann:{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM='
const create = 'service create -d --no-resolve-image'
const deploy = 'stack deploy -d --resolve-image never -c -'
const openSite = `${create} --name a --label mesh.route=a.test:80 x`
const addPassword = `service update -d --label-add mesh.route.password=${user} a`
const removePassword = 'service update -d --label-rm mesh.route.password a'

/** A command line, or a command line with its standard input. */
type Step = string | readonly [string, object]

function run(api: ApiServer, step: Step, flags: string[] = [], io: FakeIoOptions = {}) {
  const [line, content] = typeof step === 'string' ? [step] : step
  const args = line.split(' ').toSpliced(2, 0, ...flags)
  return meshctl(api.socketPath, args, { input: JSON.stringify(content ?? {}), ...io })
}

async function prepare(api: ApiServer, steps: readonly Step[]): Promise<void> {
  for (const step of ['edge enable', ...steps]) await succeeded(run(api, step))
}

const stackWith = (labels: object) => ({ services: { web: { image: 'x', deploy: { labels } } } })
const fileWith = (pw: object): Step => ['edge apply -', { http: { middlewares: { pw } } }]
const passwordFile = fileWith({ basicAuth: { users: [user] } })
const useMiddleware = (name: string) =>
  `service update -d --label-add mesh.route.middlewares=${name} a`
const lender: Step = [
  `${deploy} sso`,
  stackWith({
    'traefik.enable': 'true',
    'traefik.http.services.sso.loadbalancer.server.port': '80',
    'traefik.http.middlewares.pw.basicauth.users': user,
  }),
]

/** A stack whose service `name` guards `/admin` of an open site. */
const withAdmin = (name: string): Step => {
  const labels = { 'mesh.route': 'b.test/admin:80', 'mesh.route.password': user }
  const { services } = stackWith({ 'mesh.route': 'b.test:80' })
  return [
    `${deploy} --prune b`,
    { services: { ...services, [name]: { image: 'x', deploy: { labels } } } },
  ]
}
const traefikSite = {
  'traefik.http.routers.b.rule': 'Host(`b.test`)',
  'traefik.http.services.b.loadbalancer.server.port': '80',
}
const fileFor = (url: string): Step => {
  const routers = { f: { rule: 'Host(`f.test`)', service: 'f' } }
  return [
    'edge apply -',
    { http: { routers, services: { f: { loadBalancer: { servers: [{ url }] } } } } },
  ]
}

/** By command: the steps before it, the command, and the id of its risk. */
const cases: Record<string, [Step[], Step, string]> = {
  'stack deploy': [
    [],
    [`${deploy} b`, stackWith({ 'mesh.route': 'a.test:80' })],
    'site:a.test:a,b',
  ],
  'stack deploy of a renamed guard': [
    [withAdmin('admin')],
    withAdmin('office'),
    'guard:b.test/admin:b',
  ],
  'stack deploy without traefik.enable': [
    [[`${deploy} b`, stackWith({ ...traefikSite, 'traefik.enable': 'true' })]],
    [`${deploy} b`, stackWith(traefikSite)],
    'route:b.test:b',
  ],
  'edge apply of a misspelt server': [
    [fileFor('http://a')],
    fileFor('http://aa'),
    'route:f.test:@file',
  ],
  'stack rm': [[lender, useMiddleware('pw')], 'stack rm -d sso', 'route:a.test:a'],
  'service create': [[], `${create} --label mesh.route=a.test:80 x`, 'site:a.test:a,unnamed'],
  'service update': [[], useMiddleware('logn@file'), 'route:a.test:a'],
  'service rollback': [[addPassword], 'service rollback -d a', 'guard:a.test:a'],
  'service update --rollback': [[addPassword], 'service update -d --rollback a', 'guard:a.test:a'],
  'service rm': [[lender, useMiddleware('pw')], 'service rm sso_web', 'route:a.test:a'],
  'edge apply': [
    [passwordFile, useMiddleware('pw@file')],
    fileWith({ compress: {} }),
    'guard:a.test:a',
  ],
  'edge update': [
    [passwordFile, 'edge update --entrypoint-opt websecure.middlewares=pw@file'],
    'edge update --entrypoint-opt websecure.middlewares=',
    'guard:a.test:a',
  ],
}

for (const [name, [steps, command, id]] of Object.entries(cases)) {
  test(`${name} changes nothing until its risk is accepted`, async () => {
    await using api = await startApi()
    await prepare(api, [openSite, ...steps])
    const { index } = api.mesh.view().catalog

    for (const flags of [[], ['--dry-run'], ['--accept', 'guard:b.test:a']]) {
      const { code, out, err } = await run(api, command, flags)
      assert.deepEqual([code, /or add (.*)/.exec(err)?.[1]], [4, `--accept ${id}`], err)
      assert.doesNotMatch(out + err, /SHA/)
    }
    await succeeded(run(api, command, ['--dry-run', '--accept', id]))
    assert.equal(api.mesh.view().catalog.index, index)

    await succeeded(run(api, command, ['--accept', id]))
    assert.ok(api.mesh.view().catalog.index > index)
  })
}

test('warns once of an open path, and ignores an id that no longer applies', async () => {
  await using api = await startApi()
  await prepare(api, [openSite, addPassword])
  const step: Step = [`${deploy} b`, stackWith({ 'mesh.route': 'a.test/api:80' })]

  for (const flags of [['--dry-run'], ['--accept', 'open-path:a.test/api:a,b']]) {
    const err: string = (await succeeded(run(api, step, flags))).err
    assert.equal(err.match(/service b_web serves a.test.api without the password/g)?.length, 1, err)
  }
})

test('asks at a terminal, and takes no answer from a script', async () => {
  await using api = await startApi()
  await prepare(api, [openSite, addPassword])
  const answer = (line: string, isTerminal: boolean) =>
    run(api, removePassword, [], { line, isTerminal })

  assert.equal((await answer('y', false)).code, 4)
  assert.equal((await answer('', true)).code, 4)
  const { out, err } = await succeeded(answer('y', true))
  assert.equal(out, 'a\n')
  assert.equal(err.match(/warning: the change removes the password from a.test/g)?.length, 1)
})

test('an invalid label is an error, and no risk to accept', async () => {
  await using api = await startApi()
  await prepare(api, [openSite])
  const { code, err } = await run(api, 'service update --label-add mesh.route.password=plain a')
  assert.equal(code, 1, err)
  assert.doesNotMatch(err, /--accept/)
})

test("Docker's API makes a risky change, and warns", async () => {
  await using api = await startApi()
  await prepare(api, [openSite, addPassword])
  const response = await api.call('POST', '/services/create', {
    Name: 'b',
    Labels: { 'mesh.route': 'a.test:80,a.test/api:80' },
    TaskTemplate: { ContainerSpec: { Image: 'x' } },
  })
  assert.equal(response.status, 201)
  assert.match(JSON.stringify(response), /service b gets no requests for a.test/)
  assert.match(JSON.stringify(response), /service b serves a.test.api without the password/)
})

test('edge apply --watch makes a risky change, and warns', async () => {
  await using api = await startApi()
  await prepare(api, [openSite, passwordFile, useMiddleware('pw@file')])
  using folder = mkdtempDisposableSync(join(tmpdir(), 'check-'))
  writeFileSync(join(folder.path, 'a.yml'), 'http: {middlewares: {pw: {compress: {}}}}')

  const stop = new AbortController()
  const io = { interrupt: stop.signal, onOutput: () => stop.abort(), onError: () => stop.abort() }
  const { out, err } = await run(api, `edge apply --watch ${folder.path}`, [], io)
  assert.match(out, /^Applied/m)
  assert.match(err, /warning: the change removes the password from a.test/)
})

test('asks about the sites of a guarded outside server only until a site is wholly open', async () => {
  await using api = await startApi()
  const routers: Record<string, object> = {
    staff: { rule: 'Host(`staff.test`)', service: 'old', middlewares: ['pw'] },
    icons: { rule: 'Host(`icons.test`) && PathPrefix(`/icons`)', service: 'old' },
  }
  const services = { old: { loadBalancer: { servers: [{ url: 'http://192.0.2.7' }] } } }
  const middlewares = { pw: { basicAuth: { users: [user] } } }
  const apply: Step = ['edge apply -', { http: { routers, services, middlewares } }]
  await prepare(api, [apply])

  routers['www'] = { rule: 'Host(`www.test`)', service: 'old' }
  assert.equal((await run(api, apply)).code, 4)
  await succeeded(run(api, apply, ['--accept', 'guard:www.test:@file']))

  routers['blog'] = { rule: 'Host(`blog.test`)', service: 'old' }
  await succeeded(run(api, apply))

  routers['staff'] = { rule: 'Host(`staff.test`)', service: 'old' }
  assert.match((await run(api, apply)).err, /--accept guard:staff.test:@file/)
})
