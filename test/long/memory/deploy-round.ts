// One round of the soak: deploy, update and remove. Each round has names and a port of its own, so
// that whatever a process keeps by name or by port grows.
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import type { ServiceSpec } from '#model/docker.ts'
import type { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { waitFor } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'

/** A cluster with an enabled edge, as the rounds use it. */
export interface RoundTarget {
  readonly api: SwarmApi
  /** With containers, a round also has a network, a secret and a config. */
  readonly hasContainers: boolean
  readonly replicas: number
  connect(port: number): Promise<Socket>
}

export const edgePort = 18_700
const firstPort = 19_000
const timeoutMs = 300_000

type Ids = Partial<Record<'networks' | 'secrets' | 'configs', string>>

export async function runRound(target: RoundTarget, round: number): Promise<void> {
  const { api } = target
  const name = `round-${round}`
  const port = firstPort + round
  const ids = target.hasContainers ? await createObjects(api, name) : {}
  const specOf = (version: number): ServiceSpec => serviceSpec(target, { name, port, ids, version })

  await api.createService(specOf(1))
  await waitUntilServed(target, name, port)
  await api.updateService(await api.service(name), specOf(2))
  const isUpdated = async (): Promise<boolean> => {
    const { UpdateStatus } = await api.service(name)
    assert.equal(UpdateStatus?.State, 'completed', JSON.stringify(UpdateStatus))
    return true
  }
  await waitFor(`${name} is updated`, isUpdated, timeoutMs)
  await waitUntilServed(target, name, port)
  assert.match(await api.call('GET', `/services/${name}/logs?stdout=1`), /version 2/)

  await api.removeService(name)
  for (const [kind, id] of Object.entries(ids)) {
    // A network is in use until its tasks have ended.
    const isRemoved = async (): Promise<boolean> =>
      (await api.call('DELETE', `/${kind}/${id}`)) === ''
    await waitFor(`${kind}/${name} is removed`, isRemoved, timeoutMs)
  }
}

async function createObjects(api: SwarmApi, Name: string): Promise<Ids> {
  const create = async (kind: string, body: object): Promise<string> => {
    const response = await api.call('POST', `/${kind}/create`, { Name, ...body })
    const { Id, ID } = JSON.parse(response) as { readonly Id?: string; readonly ID?: string }
    return Id ?? ID ?? ''
  }
  return {
    networks: await create('networks', { Driver: 'overlay' }),
    secrets: await create('secrets', { Data: btoa(Name) }),
    configs: await create('configs', { Data: btoa(Name) }),
  }
}

function serviceSpec(
  { hasContainers, replicas }: RoundTarget,
  { name, port, ids, version }: { name: string; port: number; ids: Ids; version: number },
): ServiceSpec {
  const listen = hasContainers ? '80' : '$HOST:$PORT'
  const script = `echo version ${version}; exec busybox httpd -f -p ${listen} -h /dev`
  const File = { Name: name, UID: '0', GID: '0', Mode: 0o444 }
  const { networks, secrets, configs } = ids
  return {
    Name: name,
    Labels: {
      'traefik.enable': 'true',
      [`traefik.http.routers.${name}.rule`]: `Host(\`${name}.test\`)`,
      [`traefik.http.services.${name}.loadbalancer.server.port`]: '80',
    },
    TaskTemplate: {
      ContainerSpec: {
        Image: 'busybox',
        Args: ['sh', '-c', script],
        StopSignal: 'SIGKILL',
        ...(secrets && { Secrets: [{ SecretID: secrets, SecretName: name, File }] }),
        ...(configs && { Configs: [{ ConfigID: configs, ConfigName: name, File }] }),
      },
      ...(networks && { Networks: [{ Target: networks }] }),
    },
    Mode: { Replicated: { Replicas: replicas } },
    // A host process fails if another takes its free port first. It is then restarted.
    UpdateConfig: { Parallelism: 0, Monitor: 1e8, Order: 'start-first', FailureAction: 'continue' },
    EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: port }] },
  }
}

/** Waits until a task answers through the published port and through the edge. */
function waitUntilServed(target: RoundTarget, name: string, port: number): Promise<void> {
  const isServedAt = async (at: number): Promise<boolean> => {
    const socket = await target.connect(at)
    return (await getOver(socket, { host: `${name}.test` }, 30_000, '/null')).status === 200
  }
  const isServed = async (): Promise<boolean> => (await isServedAt(port)) && isServedAt(edgePort)
  return waitFor(`${name} is served`, isServed, timeoutMs)
}
