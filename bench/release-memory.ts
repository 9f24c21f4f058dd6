// The memory that a manager needs for the releases of 500 sites. Each stack has two sites and a database, and
// each of its ten releases gives both sites a new image. The catalog is real, and the nodes are simulated.

import { hash } from 'node:crypto'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { deleteChange } from '#model/catalog-object.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { releaseSpecKind } from '#model/releases/release-spec.ts'
import { maxReleases, releaseKind } from '#model/releases/release.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { deployStack } from '#test/support/release-writes.ts'
import type { Result } from './result.ts'

const stackCount = 250
const maxMebibytes = 10

export function measureReleaseMemory(): Result[] {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  for (let number = 1; number <= maxReleases; number++) {
    for (let at = 0; at < stackCount; at++) release(cluster, `stack${at}`, number)
    cluster.converge(1000)
  }

  const withReleases = heapBytes()
  const stored = [releaseKind, releaseSpecKind].flatMap((kind) => cluster.catalog.list(kind))
  const count = stored.length
  cluster.apply(stored.splice(0).map(({ kind, id }) => deleteChange(kind, id, null)))
  for (const kind of [releaseKind, releaseSpecKind]) cluster.catalog.list(kind)
  cluster.converge(1000)

  const value = (withReleases - heapBytes()) / 1024 ** 2
  const name = `the releases of ${2 * stackCount} sites`
  return [
    { name, value, unit: 'MiB', target: { atMost: maxMebibytes }, spread: `${count} objects` },
  ]
}

function release(cluster: FakeCluster, stack: string, number: number): void {
  const services = ['web', 'admin', 'db'].map((short) => {
    const isWritten = short !== 'db' || number === 1
    return { Name: `${stack}_${short}`, ...(isWritten && { Spec: specOf(stack, short, number) }) }
  })
  const Digest = hash('sha256', `${stack} ${number}`)
  // A manager reads each transaction from the log, so its objects share no strings with the request.
  for (const changes of deployStack(cluster, stack, services, { Digest }).transactions) {
    cluster.apply(JSON.parse(JSON.stringify(changes)))
  }
}

/** Returns the spec of a service without replicas, because tasks take the same memory in any case. */
function specOf(stack: string, short: string, number: number): ServiceSpec {
  const router = `traefik.http.routers.${stack}-${short}`
  const Image = `${stack}/${short}:${number}@sha256:${hash('sha256', `${stack} ${short} ${number}`)}`
  const Labels = { [namespaceLabel]: stack }
  const Env = Array.from({ length: 8 }, (_, at) => `SETTING_${at}=a value of ${stack}`)
  return {
    Name: `${stack}_${short}`,
    Labels: {
      ...Labels,
      [`${router}.rule`]: `Host(\`${short}.${stack}.example.com\`)`,
      [`${router}.entrypoints`]: 'websecure',
      [`traefik.http.services.${stack}-${short}.loadbalancer.server.port`]: '80',
    },
    Mode: { Replicated: { Replicas: 0 } },
    UpdateConfig: { Order: 'start-first', FailureAction: 'rollback' },
    TaskTemplate: { ContainerSpec: { Image, Labels, Env }, RestartPolicy: { Condition: 'any' } },
  }
}

function heapBytes(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  return process.memoryUsage().heapUsed
}
