import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { connect, createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { listObjects } from '#api/server/lookup.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { convergenceOf } from '#clients/meshctl/rollout/convergence.ts'
import { describeLastState } from '#clients/meshctl/stack/service-state.ts'
import type { Service } from '#model/docker.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { normalizeImage } from '#model/formats/image-reference.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl, type FakeIoOptions, type MeshctlResult } from '#test/support/fakes/fake-io.ts'

const deploy = (
  server: ApiServer,
  input: string,
  flags: string[] = [],
  options: FakeIoOptions = {},
) =>
  meshctl(server.socketPath, ['stack', 'deploy', '-c', '-', ...flags, 's'], { input, ...options })

const stackConfig = (input: string) => meshctl('/absent', ['stack', 'config', '-c', '-'], { input })

const servicesOf = (server: ApiServer): Service[] =>
  listObjects(server.mesh.view().catalog, 'service').map(({ body }) => body)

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

test('with --compat swarm, only a remote deploy warns that files are not copied', async () => {
  await using server = await startApi()
  await using proxy = createServer((socket) => socket.pipe(connect(server.socketPath)).pipe(socket))
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  const env = { MESH_HOST: `tcp://127.0.0.1:${(proxy.address() as AddressInfo).port}` }
  const file = 'services: {a: {image: i, volumes: ["./html:/www", "/srv/data:/data"]}}'
  const flags = ['--dry-run', '--compat=swarm']
  const { err } = await deploy(server, file, flags, { env })
  assert.deepEqual(err.match(/\w+ is not copied/g), ['html is not copied'])
  assert.doesNotMatch((await deploy(server, file, flags)).err, /not copied/)
})

test('a timeout between two attempts has the error of the failed task', () => {
  const tasks = [
    { ID: 'a', DesiredState: 'shutdown', Status: { State: 'rejected', Err: 'no such path' } },
    { ID: 'b', DesiredState: 'running', Status: { State: 'preparing' } },
  ].map((task) => ({ ...task, Slot: 1, NodeID: 'n' }) as ApiTask)
  const service = { Spec: { Name: 'web', TaskTemplate: {} } } as ApiService
  const convergence = convergenceOf(service, tasks, tasks, 'update')
  const state = { service, tasks, current: tasks, convergence }
  assert.equal(describeLastState(state), '0/1 running: "no such path"')
})

test('an update that waits counts the old tasks that still run', () => {
  const tasks = [1, 2].map(
    (Slot) =>
      ({ ID: `t${Slot}`, Slot, DesiredState: 'running', Status: { State: 'running' } }) as ApiTask,
  )
  const Spec = { Name: 'db', TaskTemplate: {}, Mode: { Replicated: { Replicas: 3 } } }
  const service = { Spec, UpdateStatus: { State: 'updating' } } as ApiService
  const convergence = convergenceOf(service, tasks, [], 'update')
  const state = { service, tasks, current: [], convergence }
  assert.equal(describeLastState(state), 'updating, 0/3 updated, 2 running')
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
  assert.match(
    out,
    /^create network s_default\ncreate secret s_p\ncreate service s_a\n.*`restart: always`: s_a\n$/,
  )
  const quiet = await deploy(server, file, ['--dry-run', '--quiet'], { env: { P: 'hidden' } })
  assert.match(quiet.err, /`restart: always`: s_a\n/)
  assert.equal(server.mesh.view().catalog.index, index)
})

test('an error of the API points to the key that it is about', async () => {
  await using server = await startApi()
  await meshctl(server.socketPath, ['edge', 'enable'])
  for (const key of [
    'ports: [80:80]',
    'mem_limit: 1k',
    'deploy: {labels: {mesh.drain: soon}}',
    'deploy: {placement: {constraints: [nonsense]}}',
  ]) {
    const { err } = await deploy(server, `services:\n  a:\n    image: i\n    ${key}`)
    assert.match(err, /^error: -:4: /m, err)
  }
})

test('a login that cannot be read leaves the stored credentials alone', async (t) => {
  await using server = await startApi()
  const dir = mkdtempSync(join(tmpdir(), 'stack-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const helpers = {
    good: `echo '{"Username":"me","Secret":"password"}'`,
    locked: 'echo the keyring is locked; exit 1',
    garbled: 'echo password',
    empty: 'echo credentials not found in native keychain; exit 1',
  }
  for (const [name, script] of Object.entries(helpers)) {
    writeFileSync(join(dir, `docker-credential-${name}`), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  }
  const deployWith = async (config: string): Promise<[isStored: boolean, hasWarned: boolean]> => {
    writeFileSync(join(dir, 'config.json'), config)
    const file = 'services: {a: {image: "registry.test/a:1"}}'
    const env = { DOCKER_CONFIG: dir, PATH: dir }
    const { code, err } = await deploy(server, file, ['-d', '--with-registry-auth'], { env })
    assert.equal(code, 0, err)
    assert.doesNotMatch(err, /password/)
    assert.equal(err.includes('credentials of s_a were removed'), config.includes('empty'), err)
    const stored = servicesOf(server)[0]?.Spec.TaskTemplate.ContainerSpec.PullOptions
    return [stored !== undefined, err.includes('cannot be read')]
  }
  assert.deepEqual(await deployWith('{"credsStore":"good"}'), [true, false])
  for (const name of ['locked', 'garbled', 'missing']) {
    assert.deepEqual(await deployWith(`{"credsStore":"${name}"}`), [true, true], name)
  }
  assert.deepEqual(await deployWith('{"auths": password'), [true, true])
  assert.deepEqual(await deployWith('{"credsStore":"empty"}'), [false, false])
})

test('an unchanged service keeps its rollback target, also when its credentials are renewed', async (t) => {
  await using server = await startApi()
  const dir = mkdtempSync(join(tmpdir(), 'stack-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const deployAs = async (user: string, tag: string): Promise<Service | undefined> => {
    const auths = user === '' ? {} : { 'registry.test': { auth: btoa(`${user}:password`) } }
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
  // After `docker logout`, both an unchanged and an updated service lose their credentials.
  for (const tag of ['2', '3']) {
    await deployAs('new', '2')
    assert.equal((await deployAs('', tag))?.Spec.TaskTemplate.ContainerSpec.PullOptions, undefined)
  }
})

/** Lets the leader's deadline for a pending service pass after the first poll. */
const pastDeadline = ({ mesh }: ApiServer): FakeIoOptions => ({
  hasVirtualTime: true,
  onSleep: () => void (mesh.leaderAheadMs = 61_000),
})

test('a service that is not placed times out, and holds back only those that need it healthy', async () => {
  await using server = await startApi()
  server.mesh.pendingServices.set('s_db', 'no suitable node')
  const file = `services:
  db: {image: i}
  app: {image: i, depends_on: {db: {condition: service_healthy}}}
  optional: {image: i, depends_on: {db: {condition: service_healthy, required: false}}}
  started: {image: i, depends_on: [db]}`
  const { code, err } = await deploy(server, file, [], pastDeadline(server))
  assert.equal(code, 6)
  assert.match(
    err,
    /s_app was not started[^]*s_db did not converge.*\nwhy: 0\/1 running: no suitable node/,
  )
  assert.deepEqual(
    servicesOf(server)
      .flatMap(({ Spec, Inactive }) => (Inactive ? [] : Spec.Name))
      .sort(),
    ['s_db', 's_optional', 's_started'],
  )
})

const appWithDatabase = (image: string): string =>
  `services: {db: {image: ${image}}, web: {image: ${image}, depends_on: [db]}}`

test('a service waits for an updated dependency to settle, but for a new dependency only to start', async () => {
  await using server = await startApi()
  const { mesh } = server
  const imagesAfter = async (image: string): Promise<string[]> => {
    assert.equal((await deploy(server, appWithDatabase(image), ['-d'])).code, 0)
    const serving = servicesOf(server).filter(({ Inactive }) => Inactive === undefined)
    return serving.map(({ Spec }) => `${Spec.Name} ${Spec.TaskTemplate.ContainerSpec.Image}`).sort()
  }

  // The tasks run, but not yet for `monitor`.
  mesh.runsUpdates = false
  assert.deepEqual(await imagesAfter('i:1'), ['s_db i:1', 's_web i:1'])
  mesh.leaderAheadMs = 10_000
  assert.deepEqual(await imagesAfter('i:2'), ['s_db i:2', 's_web i:1'])
  mesh.runsUpdates = true
  assert.deepEqual(await imagesAfter('i:2'), ['s_db i:2', 's_web i:2'])
})

test('a failed deploy names the services that keep the new version', async () => {
  await using server = await startApi()
  await deploy(server, appWithDatabase('i:1'), ['-d'])
  server.mesh.pendingServices.set('s_web', 'no suitable node')
  const { err } = await deploy(server, appWithDatabase('i:2'), [], pastDeadline(server))
  assert.match(err, /the new version stays in s_db; .*`meshctl stack rollback --to 1 s`/)
})

const config = (input: string, ...flags: string[]) =>
  meshctl('/none', ['stack', 'config', '-c', '-', ...flags, 's'], { input })

test('stack rm removes a secret that is rotated while the services go', async (t) => {
  await using server = await startApi()
  await deploy(server, 'services: {a: {image: i, secrets: [p]}}\nsecrets: {p: {content: one}}')
  const call = Reflect.get(MeshClient.prototype, 'call') as (...args: unknown[]) => unknown
  const rotate = ['secret', 'rotate', '--detach', 's_p', '-']
  let rotation = null as MeshctlResult | null
  t.mock.method(MeshClient.prototype, 'call', async function (this: unknown, ...args: unknown[]) {
    const isRemoval = args[0] === 'DELETE /services/{}'
    if (isRemoval) rotation = await meshctl(server.socketPath, rotate, { input: 'two' })
    return call.apply(this, args)
  })

  const { code, err } = await meshctl(server.socketPath, ['stack', 'rm', 's'])
  assert.equal(rotation?.code, 0)
  assert.equal(code, 0, err)
  assert.deepEqual((await server.call('GET', '/secrets')).json, [])
})

test('stack rm goes on when someone else has just removed an object', async (t) => {
  await using server = await startApi()
  await deploy(server, 'services: {a: {image: i, secrets: [p]}}\nsecrets: {p: {content: one}}')
  const call = Reflect.get(MeshClient.prototype, 'call') as (...args: unknown[]) => unknown
  t.mock.method(MeshClient.prototype, 'call', async function (this: unknown, ...args: unknown[]) {
    if (String(args[0]).startsWith('DELETE')) await call.apply(this, args)
    return call.apply(this, args)
  })

  const { code, err } = await meshctl(server.socketPath, ['stack', 'rm', 's'])
  assert.equal(code, 0, err)
  assert.deepEqual((await server.call('GET', '/secrets')).json, [])
})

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
    ['mesh.job.schedule=@yearly', /s_a: scheduled/],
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

test('what the API refuses is reported with its key before anything is changed', async () => {
  await using server = await startApi()
  const mistakes = [
    [
      'deploy: {labels: {mesh.job.schedule: "@daily"}}',
      'deploy.labels.mesh.job.schedule',
      'needs a job',
    ],
    ['deploy: {labels: {mesh.drian: 1s}}', 'deploy.labels.mesh.drian', 'did you mean mesh.drain'],
    ['deploy: {placement: {constraints: [x]}}', 'deploy.placement.constraints', 'key==value'],
    ['deploy: {update_config: {max_failure_ratio: 2}}', 'deploy.update_config', 'MaxFailureRatio'],
    ['mem_limit: 1m', 'mem_limit', '4 MiB'],
    ['cpus: 0.0001', 'cpus', '0.001'],
    ['healthcheck: {test: "true", interval: 1us}', 'healthcheck', '1 ms'],
    ['hostname: "{{x"', 'hostname', 'not closed'],
    ['networks: [h, default]', 'networks', 'cannot be combined'],
    ['ports: ["2377:80"]', 'ports', 'API and join port'],
    ['ports: ["9001:80/sctp"]', 'ports', 'Protocol'],
    ['volumes: ["/tmp:/a/{{x"]', 'volumes', 'not closed'],
    ['tmpfs: [/x, /x/]', 'tmpfs', 'duplicate mount point'],
    ['dns: [dns.test]', 'dns', 'IP address'],
    ['secrets: [{source: p, target: /}]', 'secrets', 'over /'],
  ]
  const file = [
    'services:',
    ...mistakes.map(([keys], at) => `  z${at}: {image: i, ${keys}}`),
    '  upper: {image: UPPER}',
    '  a: {image: i, secrets: [p], networks: [n]}',
    'networks: {h: {external: true, name: host}, n: {ipam: {config: [{subnet: x}]}}}',
    'secrets: {p: {content: x}}',
  ].join('\n')
  const { index } = server.mesh.view().catalog
  for (const flag of ['-d', '--dry-run']) {
    const { code, err } = await deploy(server, file, [flag])
    const errors = err.split('\n').filter((line) => line.startsWith('error: '))
    assert.deepEqual([code, errors.length], [1, mistakes.length + 2], err)
    for (const [at, [, key, text = '']] of mistakes.entries()) {
      const line = errors[at] ?? ''
      assert.ok(line.startsWith(`error: -:${at + 2}: services.z${at}.${key}: `), err)
      assert.ok(line.includes(text), line)
    }
    assert.match(err, /services\.upper\.image: .*\n.*networks\.n: /)
  }
  assert.equal(server.mesh.view().catalog.index, index)
})

test('a port that the deployment frees can be published in the other mode', async () => {
  await using server = await startApi()
  const a = 'a: {image: i, ports: [81:80]}'
  const b = 'b: {image: i, ports: [{target: 80, published: 81, mode: host}]}'
  const both = await deploy(server, `services: {${a}, ${b}}`, ['-d'])
  assert.match(both.err, /services\.b: port 81\/tcp is already published by s_a/)
  for (const service of [a, b, a]) {
    const { code, err } = await deploy(server, `services: {${service}}`, ['-d', '--prune'])
    assert.equal(code, 0, err)
  }
})

test('a service waits for a changed dependency of its unchanged dependency', async () => {
  await using server = await startApi()
  const file = `services:
  db: {image: "i:$V"}
  api: {image: i, depends_on: {db: {condition: service_healthy}}}
  worker: {image: "i:$V", depends_on: {api: {condition: service_healthy}}}`
  assert.equal((await deploy(server, file, ['-d'], { env: { V: '1' } })).code, 0)
  server.mesh.pendingServices.set('s_db', 'no suitable node')
  const { err } = await deploy(server, file, [], { env: { V: '2' }, ...pastDeadline(server) })
  assert.match(err, /s_worker was not updated, because it depends on s_db/)
})

test('a hosts entry without an address, and a port that loses its address, get a warning', async () => {
  await using server = await startApi()
  const file = 'services: {a: {image: i, extra_hosts: ["db:$UNSET"], ports: ["${A}81:80"]}}'
  const deployOn = (A: string) => deploy(server, file, ['-d', '--compat', 'swarm'], { env: { A } })
  const first = await deployOn('127.0.0.1:')
  assert.equal(first.code, 0, first.err)
  assert.match(first.err, /the hosts entry " db" is ignored/)
  assert.doesNotMatch((await deployOn('127.0.0.2:')).err, /no longer restricted/)
  assert.match((await deployOn('')).err, /port 81 is no longer restricted to 127\.0\.0\.2/)
})

const failureOf = (State: string, upToDate: string[]) => {
  const service = {
    Spec: { Name: 'a', TaskTemplate: { RestartPolicy: { Condition: 'none' } } },
    UpdateStatus: { State: 'paused', Message: '' },
  } as ApiService
  const task = { ID: 't', Slot: 1, DesiredState: 'shutdown', Status: { State } } as ApiTask
  return convergenceOf(service, [task], upToDate.includes(task.ID) ? [task] : [], 'none').failure
}

test('a paused update is no failure if every task of the new spec has completed', () => {
  assert.equal(failureOf('complete', ['t']), null)
  assert.notEqual(failureOf('complete', []), null)
  assert.notEqual(failureOf('failed', ['t']), null)
})

test('a file from outside the project and a mount of a system folder get a warning', async (t) => {
  const dir = realpathSync(mkdtempSync(join(tmpdir(), 'stack-')))
  t.after(() => rmSync(dir, { recursive: true }))
  mkdirSync(join(dir, 'app'))
  for (const file of ['app/own.env', 'app.env', 'key', 'given.env']) {
    writeFileSync(join(dir, file), 'A=1')
  }
  symlinkSync('../key', join(dir, 'app/link'))
  const mounts = ['/:/host:ro', '/var/run:/r', '/var/run/docker.sock:/s', '/etc/localtime:/t']
  const service = {
    image: 'i',
    env_file: ['own.env', '../app.env'],
    secrets: ['k'],
    volumes: mounts,
  }
  const file = join(dir, 'app/compose.yaml')
  writeFileSync(
    file,
    JSON.stringify({ services: { a: service }, secrets: { k: { file: 'link' } } }),
  )
  await using server = await startApi()
  const args = ['stack', 'deploy', '--dry-run', '-c', file, '--env-file', `${dir}/given.env`, 's']
  const { code, err } = await meshctl(server.socketPath, args)
  assert.equal(code, 0, err)
  assert.deepEqual(err.replaceAll(`warning: ${dir}/`, '').trim().split('\n'), [
    "app.env: the stack reads this file, which is outside the project's folder",
    "key: the stack reads this file, which is outside the project's folder",
    'app/compose.yaml:1: services.a.volumes[0]: the service can read / of its node',
    'app/compose.yaml:1: services.a.volumes[1]: the service can read and change /var/run of its node',
  ])
})

test('warns of system folders, also behind a volume, and of privileges over the node', async () => {
  const volumes = {
    root: { driver_opts: { type: 'none', o: 'rw,bind', device: '/' } },
    layers: { driver_opts: { type: 'overlay', o: 'lowerdir=/srv:/etc', device: 'overlay' } },
    data: { driver_opts: { type: 'none', o: 'bind', device: '/srv/data' } },
    nfs: { driver_opts: { type: 'nfs', o: 'addr=192.0.2.1', device: ':/' } },
  }
  const services = {
    a: {
      image: 'i',
      volumes: ['/usr/local/bin:/a', '/var/spool/cron/crontabs:/b', 'root:/c', 'layers:/d:ro'],
    },
    b: {
      image: 'i',
      cap_add: ['cap_sys_admin'],
      devices: ['/dev:/dev', '/dev/fuse'],
      deploy: { labels: { 'mesh.container.privileged': 'true' } },
    },
    c: {
      image: 'i',
      cap_add: ['NET_ADMIN'],
      volumes: ['/usr/share:/a:ro', 'data:/b', 'nfs:/c', '/srv:/d'],
    },
  }
  await using server = await startApi()
  const { err } = await deploy(server, JSON.stringify({ services, volumes }), ['--dry-run'])
  assert.deepEqual(
    err.match(/(?<=the service can ).*/g),
    [
      'read and change /usr/local/bin of its node',
      'read and change /var/spool/cron/crontabs of its node',
      'read and change / of its node',
      'read /etc of its node',
      'control its node with the capability SYS_ADMIN and the device /dev:/dev:rwm and privileged mode',
    ],
    err,
  )
})

test('a file without an end, and standard input, have a size limit', async () => {
  const device = await stackConfig('services: {a: {image: i, env_file: /dev/zero}}')
  assert.match(device.err, /cannot read \/dev\/zero: it is larger than 16 MiB/)
  assert.match((await stackConfig('#'.repeat(16 * 1024 * 1024 + 1))).err, /larger than 16 MiB/)
})

test('control characters reach a pipe, and not the terminal', async () => {
  await using server = await startApi()
  const invalid = await deploy(server, 'services: {a: {image: i, "\\e[1mbold": 1}}')
  assert.match(invalid.err, /^error: -:1: services\.a\.\\x1b\[1mbold/)
  await deploy(server, 'services: {a: {image: i, deploy: {labels: {a: "\\e[1m"}}}}', ['-d'])
  const args = ['service', 'inspect', '--format', '{{.Spec.Labels.a}}', 's_a']
  assert.equal((await meshctl(server.socketPath, args, { isTerminal: true })).out, '\\x1b[1m\n')
  assert.equal((await meshctl(server.socketPath, args)).out, '\x1b[1m\n')
})

test('a deploy warns of .env only for a stack that docker has deployed', async (t) => {
  await using server = await startApi()
  server.mesh.useDocker()
  const dir = realpathSync(mkdtempSync(join(tmpdir(), 'stack-')))
  t.after(() => rmSync(dir, { recursive: true }))
  writeFileSync(join(dir, '.env'), 'TAG=1')
  writeFileSync(join(dir, 'compose.yaml'), 'services: {a: {image: "i:$TAG"}}')
  const warningsOf = async (...args: string[]) => (await meshctl(server.socketPath, args)).err
  const args = ['stack', 'deploy', '-dc', join(dir, 'compose.yaml'), 's']

  assert.deepEqual([await warningsOf(...args), await warningsOf(...args)], ['', ''])
  await warningsOf('service', 'update', '-d', '--label-rm', 'meshd.stack.deploy', 's_a')
  assert.match(await warningsOf(...args), /\.env: variables are taken from this file/)
})

test('a deploy warns if it is to wait for the health of a service without a health check', async () => {
  await using server = await startApi()
  const web = 'web: {image: i, depends_on: {db: {condition: service_healthy}}}'
  const warningsOf = async (db: string) =>
    (await deploy(server, `services: {${web}, db: {${db}}}`, ['--dry-run'])).err
  assert.match(await warningsOf('image: i'), /depends_on\.db: db has no healthcheck/)
  assert.equal(await warningsOf('image: i, healthcheck: {test: check}'), '')
})

test('a deploy names its context if there are several', async (t) => {
  await using server = await startApi()
  const env = { HOME: mkdtempSync(join(tmpdir(), 'stack-')), MESH_HOST: '', MESH_CONTEXT: 'live' }
  t.after(() => rmSync(env.HOME, { recursive: true }))
  const notes = []
  for (const name of ['live', 'test']) {
    await meshctl('/absent', ['context', 'create', name, `unix://${server.socketPath}`], { env })
    notes.push((await deploy(server, 'services: {a: {image: i}}', ['--dry-run'], { env })).err)
  }
  assert.deepEqual(notes, ['', 'using context live\n'])
})

test('a guessed command for a one-off command gets a hint', async () => {
  assert.match(
    (await meshctl('/absent', ['service', 'run', 'job', 'sh'])).err,
    /meshctl run SERVICE/,
  )
})
