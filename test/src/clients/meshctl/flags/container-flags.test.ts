import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { ServiceSpec } from '#model/docker.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { registryLogin, registryOf } from '#clients/meshctl/rollout/registry-login.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { RecordedApi } from '#test/support/recorded-api.ts'

for (const args of [
  '--ulimit x',
  '--ulimit nofile=many',
  '--host x',
  '--host db:nowhere',
  '--dns name',
  '--oom-score-adj 9999',
  '--health-interval soon',
  '--env =x',
  '--label =x',
  '--log-opt a=b',
  '--no-healthcheck --health-retries 1',
  '--env-file /no/such/file',
  '--mount type=bind',
  '--mount target=/a,what=1',
  '--mount target=/a,ro=perhaps',
  '--mount type=tmpfs,target=/a,volume-nocopy',
  '--mount target',
  '--mount type=bind,source=/a,target=/b,bind-recursive=readonly',
  '--mount "target=/a',
  '--entrypoint "a',
  '--publish 80:80-81',
  '--publish 82-80',
  '--mode sideways',
  '--mode global --replicas 2',
  '--restart-condition sometimes',
]) {
  test(`${args} is rejected before any request is sent`, async () => {
    await using api = await RecordedApi.start()
    const create = ['service', 'create', '-d', '--no-resolve-image']
    const { code, err } = await meshctl(api.socketPath, [...create, ...args.split(' '), 'img'])
    assert.equal(code, 2, err)
    assert.deepEqual(api.posted, [])
  })
}

test('sets the fields of jobs, generic resources and swap', async () => {
  await using api = await RecordedApi.start()
  const specOf = async (verb: string, flags: string, subject: string): Promise<ServiceSpec> => {
    const args = ['service', verb, '-d', '--no-resolve-image', ...flags.split(' '), subject]
    const { code, err } = await meshctl(api.socketPath, args)
    assert.equal(code, 0, err)
    return api.posted.at(-1)?.body as ServiceSpec
  }
  const modeOf = async (flags: string) =>
    (await specOf('create', `--mode replicated-job${flags}`, 'i')).Mode?.ReplicatedJob
  assert.deepEqual(await modeOf(''), {})
  assert.deepEqual(await modeOf(' --replicas 3'), { MaxConcurrent: 3, TotalCompletions: 3 })
  assert.deepEqual(await modeOf(' --replicas 3 --max-concurrent 2'), {
    MaxConcurrent: 2,
    TotalCompletions: 3,
  })
  const flags =
    '--generic-resource gpu=1,ssd=2 --memory-swap -1 --host h:host-gateway --credential-spec file://a --schedule @daily'
  const created = await specOf('create', flags, 'i')
  const { ContainerSpec: container, Resources } = created.TaskTemplate
  assert.deepEqual(
    [container.Hosts, container.Privileges, Resources?.SwapBytes, created.Labels],
    [['host-gateway h'], { CredentialSpec: { File: 'a' } }, -1, { 'mesh.job.schedule': '@daily' }],
  )
  api.spec = { ...created, Name: 'web' }
  const updated = await specOf(
    'update',
    '--generic-resource-add gpu=2 --generic-resource-rm ssd',
    'web',
  )
  assert.deepEqual(updated.TaskTemplate.Resources?.Reservations?.GenericResources, [
    { DiscreteResourceSpec: { Kind: 'gpu', Value: 2 } },
  ])
  const { err } = await meshctl(api.socketPath, ['service', 'create', '--max-concurrent', '2', 'i'])
  assert.match(err, /--max-concurrent can only be used with --mode replicated-job/)
})

test('accepts bind-nonrecursive, which the docker CLI 29 has dropped', async () => {
  await using api = await RecordedApi.start()
  const mount = ['--mount', 'type=bind,src=/a,dst=/b,bind-nonrecursive']
  await meshctl(api.socketPath, ['service', 'create', '-d', '--no-resolve-image', ...mount, 'img'])
  const Mounts = [{ BindOptions: { NonRecursive: true } }]
  assert.partialDeepStrictEqual(api.posted[0]?.body, {
    TaskTemplate: { ContainerSpec: { Mounts } },
  })
})

test("finds the credentials of docker login by the image's registry", (t) => {
  assert.equal(registryOf('busybox'), 'https://index.docker.io/v1/')
  assert.equal(registryOf('me/app:1'), 'https://index.docker.io/v1/')
  assert.equal(registryOf('localhost/app'), 'localhost')
  assert.equal(registryOf('r.example:5000/a/b:1'), 'r.example:5000')
  const dir = mkdtempSync(join(tmpdir(), 'meshctl-login-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const auth = Buffer.from('me:a:b').toString('base64')
  const config = { auths: { 'r.example:5000': { auth } } }
  writeFileSync(join(dir, 'config.json'), JSON.stringify(config))
  const io = { env: { DOCKER_CONFIG: dir }, err: assert.fail }
  const login = registryLogin('r.example:5000/app', io) ?? ''
  assert.equal(login.length % 4, 0, 'the engine requires padding')
  assert.deepEqual(JSON.parse(Buffer.from(login, 'base64url').toString()), {
    username: 'me',
    password: 'a:b',
    serveraddress: 'r.example:5000',
  })
  assert.equal(registryLogin('other.example/app', io), null)
})

test('finds a login in each form that Docker reads', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'meshctl-login-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const userOf = (auths: object | null, variable = '', image = 'r.test/app'): unknown => {
    writeFileSync(join(dir, 'config.json'), JSON.stringify({ auths }))
    const env = { DOCKER_CONFIG: dir, DOCKER_AUTH_CONFIG: variable }
    const login = registryLogin(image, { env, err: () => {} })
    return login && parseJsonObject(Buffer.from(login, 'base64url').toString())?.['username']
  }
  const file = { auth: btoa('file:secret') }
  const job = JSON.stringify({ auths: { 'r.test': { auth: btoa('job:secret') } } })

  assert.equal(userOf({ 'r.test': file }, job), 'job')
  assert.equal(userOf({ 'other.test': file }, job, 'other.test/app'), 'file')
  assert.equal(userOf({ 'r.test': { username: 'plain', password: 'secret' } }), 'plain')
  assert.equal(userOf({ 'https://r.test/v2/': file }), 'file')
  assert.equal(
    userOf({ 'https://index.docker.io/v1/': file }, '', 'index.docker.io/me/app'),
    'file',
  )
  assert.equal(userOf({ 'r.test:5000': file, 'r.test': {} }), null)
  assert.equal(userOf({ 'r.test': file }, '{"auths'), 'file')
  assert.equal(userOf(null, '{"auths'), undefined, 'a damaged variable clears no stored login')
})
