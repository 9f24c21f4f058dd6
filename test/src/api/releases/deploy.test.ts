// The limits of a release, who may see it, and the versions that it needs.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Caller } from '#api/server/deps.ts'
import { startReleasedStack } from '#test/support/released-stack.ts'
import { userCallerOf } from '../user-caller.ts'

const mib = 1024 ** 2

/** Returns five services with 480 KB each. */
const largeServices = (tag: number) =>
  Object.fromEntries(
    Array.from({ length: 5 }, (_, at) => {
      const environment = Array.from({ length: 8 }, (_, index) => `V${index}=${'x'.repeat(60_000)}`)
      return [`a${at}`, { image: `a:${tag}`, environment }]
    }),
  )

const allOn = (tag: number): string => Array(5).fill(`a:${tag}`).join(' ')

test('a release above 2 MiB takes several transactions, and counts only from the last', async (t) => {
  await using stack = await startReleasedStack()
  const { mesh, deploy, tryDeploy, images, states } = stack
  const propose = mesh.propose.bind(mesh)
  const sizes: number[] = []
  let losesLast = false
  t.mock.method(mesh, 'propose', (...args: Parameters<typeof propose>) => {
    const text = JSON.stringify(args[0])
    sizes.push(text.length)
    const isLast = text.includes('"kind":"release"')
    return isLast && losesLast ? Promise.reject(new Error('the write is lost')) : propose(...args)
  })

  await deploy(largeServices(1))
  assert.deepEqual([states(), images()], [['1 succeeded'], allOn(1)])
  assert.ok(sizes.reduce((sum, size) => sum + size) > 2 * mib)

  losesLast = true
  assert.notEqual((await tryDeploy(largeServices(2))).code, 0)
  assert.deepEqual([states(), images()], [['1 succeeded'], allOn(1)])

  losesLast = false
  await deploy(largeServices(2))
  assert.deepEqual([states()[0], images()], ['2 succeeded', allOn(2)])
  assert.ok(Math.max(...sizes) < 2 * mib, sizes.join())
})

test('a request with one bad spec stores nothing', async () => {
  await using stack = await startReleasedStack()
  const Labels = { 'com.docker.stack.namespace': 's' }
  const serviceOf = (Name: string, fields: object = {}) => ({
    Name,
    Dependencies: [],
    SpecVersion: 0,
    Spec: { Name, Labels, TaskTemplate: { ContainerSpec: { Image: 'i' } }, ...fields },
  })
  const post = (...Services: object[]) =>
    stack.call('POST', '/mesh/releases/s', {
      Ticket: 1,
      Digest: '',
      Services,
      Pruned: [],
      Staged: [],
    })
  const port = { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] } }

  const { index } = stack.mesh.view().catalog
  for (const second of [
    serviceOf('s_b', { TaskTemplate: {} }),
    serviceOf('s_b', { Labels: {} }),
    serviceOf('s_b', port),
    serviceOf('S_A'),
  ]) {
    const { status, text } = await post(serviceOf('s_a', port), second)
    assert.ok(status === 400 || status === 409, `${JSON.stringify(second)}: ${text}`)
  }
  assert.equal(stack.mesh.view().catalog.index, index)
  assert.equal((await post(serviceOf('s_a', port), serviceOf('s_b'))).status, 200)
})

test('a reader gets the history, and no value of a release', async () => {
  const caller: Caller = { kind: 'local' }
  await using stack = await startReleasedStack(caller)
  const { deploy, ok, call } = stack
  const keys = { environment: ['A=hidden'], command: 'hidden', secrets: ['key'], configs: ['conf'] }
  for (const image of ['web:1', 'web:2', 'bad:1']) {
    await deploy({ web: { image, ...keys } }, { key: 'hidden', conf: 'hidden' })
  }
  assert.match((await call('GET', '/mesh/releases/s/rollback')).text, /hidden/)

  Object.assign(caller, await userCallerOf(stack, 'reader'))
  assert.match(await ok('stack history s'), /went back[^]*web:2[^]*web:1/)
  for (const path of ['', '/s']) {
    const { status, text } = await call('GET', `/mesh/releases${path}`)
    assert.equal(status, 200)
    assert.doesNotMatch(text, new RegExp(`hidden|${btoa('hidden')}`))
  }
  for (const path of ['rollback', 'progress?number=1', 'ticket']) {
    assert.equal((await call('GET', `/mesh/releases/s/${path}`)).status, 403, path)
  }
})

test('beside a manager of 1.4, a deploy and a rollback stop before their first write', async () => {
  await using stack = await startReleasedStack()
  const { mesh, deploy, tryDeploy, ok, run } = stack
  await deploy({ web: 'web:1' })
  await deploy({ web: 'web:2' })
  const giveOldNode = (Role: 'manager' | 'worker'): void =>
    mesh.patchNodes((node) => {
      if (node.Description.Hostname !== 'n3') return node
      const Description = { ...node.Description, MeshVersion: '1.4.0' }
      return { ...node, Description, Spec: { ...node.Spec, Role } }
    })

  giveOldNode('manager')
  const { index } = mesh.view().catalog
  const next = { web: { image: 'web:3', secrets: ['key'] } }
  for (const { code, err } of [await tryDeploy(next), await run('stack rollback -d s')]) {
    assert.equal(code, 4)
    assert.match(err, /needs meshd 1\.5 on every manager\nwhy: node n3 runs 1\.4\.0\ntry: upgrade/)
  }
  assert.equal(mesh.view().catalog.index, index)
  await ok('service update -d --image web:fix s_web')
  await ok('service rollback -d s_web')

  giveOldNode('worker')
  await deploy(next)
})

test('the first request of a deploy or a rollback of meshctl 1.4 says to update it', async () => {
  await using stack = await startReleasedStack()
  await stack.deploy({ web: 'web:1' })
  for (const path of ['/mesh/stacks/s/ticket', '/mesh/restore-points/s']) {
    const { status, text } = await stack.call('GET', path)
    assert.equal(status, 409)
    assert.match(text, /too old to deploy or roll back.*update meshctl/)
  }
})
