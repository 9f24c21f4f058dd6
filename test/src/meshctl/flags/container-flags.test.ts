import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { registryLogin, registryOf } from '../../../../src/meshctl/commands/image-pin.ts'
import { meshctl } from '../../../support/fakes/fake-io.ts'
import { RecordedApi } from '../../../support/recorded-api.ts'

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

const unsupported = ['generic-resource']

test('rejects unsupported flags by name', async () => {
  await using api = await RecordedApi.start()
  const names = [...unsupported, 'credential-spec']
  const changes = unsupported.flatMap((name) => [`${name}-add`, `${name}-rm`])
  const errorOf = async (...args: string[]): Promise<string> =>
    (await meshctl(api.socketPath, ['service', ...args])).err
  for (const name of names) {
    assert.equal(
      await errorOf('create', `--${name}`, '1', 'img'),
      `error: --${name} is not supported yet\n`,
    )
  }
  api.spec = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'i' } }, Mode: {} }
  for (const name of changes) {
    assert.match(
      await errorOf('update', `--${name}=1`, 'web'),
      new RegExp(`--${name} is not supported`),
    )
  }
  assert.match(
    await errorOf('create', '--mode', 'global-job', '--max-concurrent', '2', 'img'),
    /--max-concurrent can only be used with --mode replicated-job/,
  )
  assert.deepEqual(api.posted, [])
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
  const login = registryLogin('r.example:5000/app', { DOCKER_CONFIG: dir }) ?? ''
  assert.equal(login.length % 4, 0, 'the engine requires padding')
  assert.deepEqual(JSON.parse(Buffer.from(login, 'base64url').toString()), {
    username: 'me',
    password: 'a:b',
    serveraddress: 'r.example:5000',
  })
  assert.equal(registryLogin('other.example/app', { DOCKER_CONFIG: dir }), null)
})
