import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { listObjects } from '../../../src/api/server/lookup.ts'
import { normalizeImage } from '../../../src/meshctl/commands/image-pin.ts'
import type { Service } from '../../../src/model/docker.ts'
import { isSameContainer } from '../../../src/model/task-spec.ts'
import { startApi, type ApiServer } from '../../support/api-server.ts'
import { meshctl, type FakeIoOptions } from '../../support/fakes/fake-io.ts'

const deploy = (
  server: ApiServer,
  input: string,
  flags: string[] = [],
  options: FakeIoOptions = {},
) =>
  meshctl(server.socketPath, ['stack', 'deploy', '-c', '-', ...flags, 's'], { input, ...options })

const servicesOf = (server: ApiServer): Service[] =>
  listObjects<Service>(server.mesh.view().catalog, 'service').map(({ body }) => body)

test('stack deploy prints the plan, the progress and the URLs', async () => {
  await using server = await startApi()
  const file = 'services: {web: {image: i, ports: [8080:80], depends_on: [db]}, db: {image: i}}'
  const { code, out, err } = await deploy(server, file)
  assert.equal(code, 0, err)
  assert.match(out, /^create network s_default\ncreate service s_db\ncreate service s_web\n/)
  assert.match(
    out,
    /s_db: 1\/1 running\n[^]*s_web: 1\/1 running\nstack s converged\nreachable at:\n {2}http:/,
  )
  const again = await deploy(server, file, [], { isTerminal: true })
  assert.ok(again.out.startsWith('no changes\n\x1b[Js_db   1/1 running\x1b[K\n'), again.out)
})

test('errors and a dry run change nothing', async () => {
  await using server = await startApi()
  const { index } = server.mesh.view().catalog
  const invalid = await deploy(
    server,
    'services:\n  a: {image: i, prots: []}\n  b: {image: i, user: 1}',
  )
  assert.equal(invalid.code, 1)
  assert.match(
    invalid.err,
    /^error: -:2: services\.a\.prots: .*ports\?\nerror: -:3: services\.b\.user: /,
  )
  const file = 'services: {a: {image: i, secrets: [p]}}\nsecrets: {p: {environment: P}}'
  const { out } = await deploy(server, file, ['--dry-run'], { env: { P: 'hidden' } })
  assert.equal(out, 'create network s_default\ncreate secret s_p\ncreate service s_a\n')
  assert.equal(server.mesh.view().catalog.index, index)
})

test('an unchanged service keeps its rollback target, also when its credentials are renewed', async (t) => {
  await using server = await startApi()
  const dir = mkdtempSync(join(tmpdir(), 'stack-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const deployAs = async (user: string, tag: string): Promise<Service | undefined> => {
    const auths = { 'registry.test': { auth: btoa(`${user}:password`) } }
    writeFileSync(join(dir, 'config.json'), JSON.stringify({ auths }))
    const file = `services: {a: {image: "registry.test/a:${tag}"}}`
    const { code, err } = await deploy(server, file, ['-d', '--with-registry-auth'], {
      env: { DOCKER_CONFIG: dir },
    })
    assert.equal(code, 0, err)
    return servicesOf(server)[0]
  }
  await deployAs('old', '1')
  const before = await deployAs('old', '2')
  assert.deepEqual(await deployAs('old', '2'), before)
  const after = await deployAs('new', '2')
  assert.match(
    atob(after?.Spec.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth ?? ''),
    /"new"/,
  )
  assert.deepEqual(
    [after?.PreviousSpec, after?.SpecVersion],
    [before?.PreviousSpec, before?.SpecVersion],
  )
})

test('a service that is not placed times out, and holds back only those that need it healthy', async () => {
  await using server = await startApi()
  server.mesh.pendingServices.set('s_db', 'no suitable node')
  const file = `services:
  db: {image: i}
  app: {image: i, depends_on: {db: {condition: service_healthy}}}
  optional: {image: i, depends_on: {db: {condition: service_healthy, required: false}}}
  started: {image: i, depends_on: [db]}`
  const { code, err } = await deploy(server, file, [], { speedup: 100 })
  assert.equal(code, 6)
  assert.match(
    err,
    /s_app was not created[^]*s_db did not converge within 60 s\nwhy: 0\/1 running: no suitable node/,
  )
  assert.deepEqual(
    servicesOf(server)
      .map(({ Spec }) => Spec.Name)
      .sort(),
    ['s_db', 's_optional', 's_started'],
  )
})

const config = (input: string, ...flags: string[]) =>
  meshctl('/none', ['stack', 'config', '-c', '-', ...flags, 's'], { input })

test('a deployment does not overwrite a secret that is not part of the stack', async () => {
  await using server = await startApi()
  await server.call('POST', '/secrets/create', { Name: 'shared', Data: btoa('one') })
  const file =
    'services: {a: {image: i, secrets: [p]}}\nsecrets: {p: {name: shared, environment: P}}'
  const deployWith = (P: string) => deploy(server, file, ['-d'], { env: { P } })
  const { index } = server.mesh.view().catalog
  const { code, err } = await deployWith('two')
  assert.deepEqual([code, server.mesh.view().catalog.index], [1, index])
  assert.match(
    err,
    /-:2: secrets\.p: the secret shared has other content and is not part of this stack/,
  )
  assert.match((await deployWith('one')).out, /relabel secret shared/)
  assert.match((await deployWith('two')).out, /rotate secret shared/)
})

test('a port moves between two services in any order, and a swap changes nothing', async () => {
  await using server = await startApi()
  const deployPorts = (a: string, b: string) =>
    deploy(server, `services: {a: {image: i, ports: [${a}]}, b: {image: i, ports: [${b}]}}`, ['-d'])
  for (const [a, b] of [
    ['81:80', ''],
    ['', '81:80'],
    ['81:80', '82:80'],
  ] as const) {
    const { code, err } = await deployPorts(a, b)
    assert.equal(code, 0, err)
  }
  const { index } = server.mesh.view().catalog
  const { err } = await deployPorts('82:80', '81:80')
  assert.match(err, /s_a cannot release port 81\/tcp before s_b is deployed/)
  assert.equal(server.mesh.view().catalog.index, index)
})

test('a deployment that removes the schedule of a job does not wait for a run', async () => {
  await using server = await startApi()
  for (const [labels, text] of [
    ['mesh.schedule=@yearly', /s_a: scheduled/],
    ['', /s_a: not started/],
  ] as const) {
    const file = `services: {a: {image: i, deploy: {mode: replicated-job, labels: [${labels}]}}}`
    const { code, out, err } = await deploy(server, file, ['--timeout', '30s'], { speedup: 10 })
    assert.equal(code, 0, err)
    assert.match(out, text)
  }
})

test('the YAML of stack config loads as the same project', async () => {
  const values = ['0440', '0o17', '1_000', 'yes', '1e3', '22:22', '089', '~', '$$x', '<<']
  const file = `services: {a: {image: i, command: ${JSON.stringify(values)}}}`
  const { out, err } = await config((await config(file)).out, '--format', 'json')
  assert.equal(err, '')
  assert.deepEqual(JSON.parse(out).services.a.command, values)
})

const withMounts = (...targets: string[]) => ({
  ContainerSpec: { Image: 'i', Mounts: targets.map((Target) => ({ Target })) },
})

test('an image is named as by the docker CLI, and the order of mounts replaces no task', () => {
  assert.deepEqual(
    ['nginx', 'library/nginx:1', 'library/a/b', 'registry.test:5000/library/a'].map(normalizeImage),
    ['nginx:latest', 'nginx:1', 'library/a/b:latest', 'registry.test:5000/library/a:latest'],
  )
  assert.ok(isSameContainer(withMounts('/a', '/b'), withMounts('/b', '/a')))
  assert.ok(!isSameContainer(withMounts('/a', '/b'), withMounts('/a', '/c')))
})
