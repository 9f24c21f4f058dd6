// The service that `meshd dev` deploys, so that there is something to try at once.

import { request } from 'node:http'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { responseTo } from '#platform/runtime/http-request.ts'

/** The demo service's published port. */
export const demoPort = 8080

/** The source address of all traffic that `meshd dev` sends, so that `tap` and logs tell it apart. */
export const demoClientAddress = '127.0.0.100'

/** Long enough to wait through a restart on a busy machine. */
const requestTimeoutMs = 30_000

/** Creates a service that runs the built-in whoami server and logs its requests, unless it exists. */
export async function createWhoami(
  client: MeshClient,
  spec: Omit<ServiceSpec, 'TaskTemplate'>,
  env: readonly string[] = [],
): Promise<void> {
  if ((await client.services({ name: [spec.Name] })).length > 0) return
  const TaskTemplate = {
    ContainerSpec: { Image: 'meshd/whoami', Env: ['WHOAMI_LOG=true', ...env] },
  }
  await client.call('POST /services/create', { body: { ...spec, TaskTemplate } })
}

/**
 * Creates the demo service unless it exists. It runs one task of the built-in whoami server, which learns each
 * client's address through the PROXY protocol.
 */
export async function createDemo(client: MeshClient): Promise<void> {
  const spec: Omit<ServiceSpec, 'TaskTemplate'> = {
    Name: 'demo',
    Labels: {
      // The dashboard and `tap` show requests only for a port that speaks HTTP.
      [`mesh.ingress.${demoPort}.protocol`]: 'http',
      [`mesh.ingress.${demoPort}.proxy-protocol`]: 'v2',
      // With a route, a new task of a start-first update must answer a request before it gets visitors.
      'mesh.route': 'demo.localhost:80',
      // By default, a broken release is rolled back only after ten minutes.
      'mesh.update.deadline': '10s',
    },
    // The task stops first, as it would with a volume, so that a restart shows how visitors wait.
    UpdateConfig: { Parallelism: 1, Order: 'stop-first', FailureAction: 'rollback' },
    RollbackConfig: { Parallelism: 1, Order: 'start-first' },
    EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: demoPort }] },
  }

  // Without the delay, a restart is often over before the next visitor comes.
  await createWhoami(client, spec, ['WHOAMI_START_MS=2000'])
}

/** Requests the demo's port at `address`, and returns whether it has responded with 200. */
export async function requestDemo(address: string, signal?: AbortSignal): Promise<boolean> {
  const outgoing = request({
    host: address,
    port: demoPort,
    localAddress: demoClientAddress,
    timeout: requestTimeoutMs,
    agent: false,
    signal,
  })
  outgoing.once('timeout', () => outgoing.destroy())

  const response = await responseTo(outgoing).catch(() => null)
  return response?.resume().statusCode === 200
}
