import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { ContainerCreateOptions } from 'dockerode'
import { getBody } from '#model/catalog-object.ts'
import { DockerVolumeEngine } from '#node/backup/run/volume-engine.ts'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { isUnreachable } from '#node/containers/engine-fault.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'

test('the container of a trial restore has the limits of its service, and none of its other settings', async () => {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.putService('db', ['data'], { 'mesh.backup.verify': 'check' })
  const body = getBody(cluster.catalog, 'service', 'db') ?? assert.fail()
  const ContainerSpec = {
    ...body.Spec.TaskTemplate.ContainerSpec,
    CapabilityDrop: ['ALL'],
    CapabilityAdd: ['CAP_SETUID'],
    Privileges: { NoNewPrivileges: true },
    ReadOnly: true,
    Sysctls: { 'net.core.somaxconn': '1' },
  }
  const Resources = { Limits: { MemoryBytes: 64 << 20, Pids: 50, NanoCPUs: 5e8 } }
  const Spec = { ...body.Spec, TaskTemplate: { ContainerSpec, Resources } }
  cluster.put('service', 'db', { ...body, Spec })
  cluster.addTarget()
  cluster.settle()
  cluster.settle(60_000)
  cluster.reportRun('data')
  cluster.request('verify', 'data')
  const check = cluster.repository('data').Run?.Checks?.[0] ?? assert.fail()

  const created: ContainerCreateOptions[] = []
  const docker = {
    listContainers: async () => [{ ImageID: 'image' }],
    async createContainer(options: ContainerCreateOptions) {
      created.push(options)
      throw new Error('the test ends here')
    },
  }
  const options = { client: { docker }, clock: systemClock, dataDir: '/nonexistent' }
  const engine = new DockerVolumeEngine(options as never)
  await assert.rejects(engine.check({ ...check, mounts: [] }, new AbortController().signal))
  const { LogConfig: _, ...config } = created[0]?.HostConfig ?? {}
  assert.deepEqual(config, {
    CapAdd: ['CAP_SETUID'],
    CapDrop: ['ALL'],
    SecurityOpt: ['no-new-privileges'],
    NanoCpus: 5e8,
    Memory: 64 << 20,
    PidsLimit: 50,
    NetworkMode: 'none',
    Binds: [],
  })
})

test('an engine that ends during the check of a trial restore gives no verdict', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'meshd-engine-'))
  let isEnding = false
  await using server = createServer(({ url = '' }, response) => {
    if (url.includes('/containers/json')) return void response.end('[{"ImageID":"image"}]')
    if (/\/start|force=/.test(url)) return void response.writeHead(204).end()
    if (!url.includes('/wait')) return void response.end('{"ApiVersion":"1.41","Id":"c"}')
    if (isEnding) response.socket?.end()
    else response.end('{"StatusCode":3}')
  }).listen(join(folder.path, 'socket'))
  await once(server, 'listening')
  const client = new DockerClient(join(folder.path, 'socket'))
  const engine = new DockerVolumeEngine({ client, clock: systemClock, dataDir: '/' } as never)
  const Limits = { Resources: {}, Settings: {}, SecurityOptions: [] }
  const check = () =>
    engine.check({ Limits, Env: [], mounts: [] } as never, new AbortController().signal)
  assert.equal((await check())[0], 3)
  isEnding = true
  await assert.rejects(check(), isUnreachable)
})
