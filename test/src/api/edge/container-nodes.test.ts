// `meshctl edge update --containers-add` against the API of a fake cluster.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { aliasProblemsOf } from '#api/edge/alias-status.ts'
import { examineRoutes } from '#api/edge/route-list.ts'
import { unreadyContainers } from '#manager/health/route-rules.ts'
import { toJson } from '#model/catalog-object.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import type { NodeDescription } from '#model/docker.ts'
import { nodesOf } from '#model/node.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { userCallerOf } from '../user-caller.ts'

const run = (api: ApiServer, line: string) => meshctl(api.socketPath, line.split(' '))
const chosenOf = (api: ApiServer) => storedEdgeSettings(api.mesh.view().catalog).Containers

function describeNode(api: ApiServer, at: number, changes: Partial<NodeDescription>) {
  const node = nodesOf(api.mesh.view().catalog)[at] ?? assert.fail()
  const stored = api.mesh.view().catalog.get('node', node.id) ?? assert.fail()
  const body = toJson({ ...node.body, Description: { ...node.body.Description, ...changes } })
  api.mesh.apply([{ kind: 'update', object: { ...stored, body }, ifVersion: null }])
  return node
}

test('only an admin chooses a node, with valid options', async () => {
  const caller = { kind: 'local' } as const
  await using api = await startApi({}, { caller })
  const { id, name } = describeNode(api, 0, { Runtime: 'docker' })
  const add = `edge update --containers-add ${name}`
  const other = describeNode(api, 1, { Runtime: 'process' })
  for (const [line, error] of [
    [`${add} --containers-opt constraints=Tag("a")`, /the constraints are invalid/],
    [`${add} --containers-opt exposed-by-default=yes`, /lists the keys/],
    [`${add} --containers-opt exposed-by-default=true`, /exposed-by-default needs a network/],
    ['edge update --containers-opt network=proxy', /needs --containers-add/],
    ['edge update --containers-add nowhere', /nowhere/],
    [`edge update --containers-add ${other.name}`, /runs tasks as processes/],
  ] as const) {
    assert.match((await run(api, line)).err, error)
  }
  assert.equal(chosenOf(api), undefined)

  await succeeded(
    run(api, `${add} --containers-opt network=proxy --containers-opt constraints=Label("a","b")`),
  )
  const chosen = [{ Node: id, Network: 'proxy', Constraints: 'Label("a","b")' }]
  const admin = await userCallerOf(api, 'admin')
  Object.assign(caller, await userCallerOf(api, 'deployer'))
  for (const line of [add, `edge update --containers-rm ${name}`]) {
    assert.match((await run(api, line)).err, /only an admin/)
  }
  await succeeded(run(api, 'edge update --ping web'))
  assert.deepEqual(chosenOf(api), chosen)
  Object.assign(caller, admin)
  await succeeded(run(api, `edge update --containers-rm ${name}`))
  assert.equal(chosenOf(api), undefined)
})

test('route ls and doctor name a container that cannot be dialled, and a node that reports too little', async () => {
  await using api = await startApi()
  const { id, name } = describeNode(api, 0, { Runtime: 'docker' })
  const labels = { 'traefik.enable': 'true' }
  const ports = [{ protocol: 'tcp', targetPort: 80 }] as const
  const web = {
    name: 'web',
    createdAt: 1,
    access: { published: [], networks: [], openWays: [] },
    isReady: true,
    ports,
    labels,
    obstacle: 'several-networks',
  } as const
  api.mesh.listings.set(id, { records: new Map([['a'.repeat(12), web]]), omitted: 2 })
  await succeeded(run(api, `edge update --containers-add ${name}`))
  assert.match(
    (await run(api, 'edge enable')).err,
    /container web on \S+: it is on several networks/,
  )
  assert.match(
    (await run(api, 'route ls')).out,
    /web@docker +container web on \S+ +Host\(`web`\) .* web:80 +0 /,
  )
  const examine = () => examineRoutes(api.mesh.view(), new Map(), api.mesh.self)
  assert.match(examine()?.broken.join() ?? '', /container web on \S+: it is on several networks/)
  assert.match(examine()?.listings[0]?.problem ?? '', /2 of them have no routes/)
  const alerts = () => unreadyContainers(api.mesh.view()).map(({ what }) => what)
  assert.deepEqual(alerts(), [])
  const records = new Map([['a'.repeat(12), { ...web, isReady: false }]])
  api.mesh.listings.set(id, { records, omitted: 0 })
  assert.match(alerts().join(), /^container web.* is not ready/)
  for (const links of [undefined, [], ['veth1']]) {
    const holder = links && { holder: { bootId: '', pid: 1, links } }
    const record = { ...web, address: '172.20.0.2', ...holder }
    api.mesh.listings.set(id, { records: new Map([['a'.repeat(12), record]]), omitted: 0 })
    const expected = links?.length ? /^$/ : /cannot check that web keeps its address/
    assert.match(examine()?.listings[0]?.problem ?? '', expected)
  }
  api.mesh.listings.clear()
  assert.equal(examine()?.listings[0]?.problem, 'their node does not report them')
})

test("only an admin changes a node's aliases, and the doctor names an alias without a report", async () => {
  const caller = { kind: 'local' } as const
  await using api = await startApi({}, { caller })
  const { id, name } = describeNode(api, 0, { Runtime: 'docker' })
  const key = `network=proxy,node=${name}`
  for (const [value, error] of [
    [key, /neither a name nor an address/],
    [`${key},name=a;b`, /only letters/],
    [`${key},name=a,port=mail:25`, /no entry point mail/],
    [`${key},address=10.0.0.2,address=10.0.0.3`, /two addresses of one family/],
    ['network=proxy,address=10.0.0.2', /needs a bridge network/],
    ['name=a', /write it as/],
  ] as const) {
    assert.match((await run(api, `edge update --alias-add ${value}`)).err, error)
  }

  const aliases = () => storedEdgeSettings(api.mesh.view().catalog).Aliases
  await succeeded(run(api, 'edge enable'))
  assert.equal(aliases(), undefined)
  await succeeded(run(api, `edge update --alias-add ${key},name=old`))
  await succeeded(run(api, `edge update --alias-add ${key},name=traefik,port=http:8000`))
  assert.deepEqual(aliases(), [
    { Network: 'proxy', Node: id, Names: ['traefik'], Ports: { web: 8000 } },
  ])
  assert.match((await run(api, 'edge inspect')).out, /"State": "unknown"/)
  assert.equal(aliasProblemsOf(api.mesh.view())[0]?.problem, 'its node does not report it')

  const admin = await userCallerOf(api, 'admin')
  Object.assign(caller, await userCallerOf(api, 'deployer'))
  assert.match((await run(api, `edge update --alias-rm ${key}`)).err, /only an admin/)
  Object.assign(caller, admin)
  await succeeded(run(api, `edge update --alias-rm ${key}`))
  assert.deepEqual(aliases(), [])
})

test("a deployer cannot choose which of a node's files a watcher reads", async () => {
  const caller = { kind: 'local' } as const
  await using api = await startApi({}, { caller })
  Object.assign(caller, await userCallerOf(api, 'deployer'))
  const FileSource = { Node: 'a', Path: '/a', WorkingDirectory: '/', Mounts: { '/': '/' }, Env: {} }
  assert.match((await api.call('POST', '/mesh/edge', { FileSource })).text, /only an admin/)
})
