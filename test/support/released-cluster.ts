// Deploys to a `FakeCluster`, for tests of what surrounds a release.
import assert from 'node:assert/strict'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { isGoingOn, releasesOf } from '#model/releases/release.ts'
import type { FakeCluster } from './fakes/fake-cluster.ts'
import { deployStack } from './release-writes.ts'

/** By the short name of a service: its image, or parts of its spec. */
type StackFile = Readonly<Record<string, string | Partial<ServiceSpec>>>

/** Stores a release, without a pass. A failed update goes back, as with `meshctl stack deploy`. */
export function submitStack(
  cluster: FakeCluster,
  stack: string,
  file: StackFile,
  Pruned: readonly string[] = [],
): void {
  const services = Object.entries(file).map(([name, part]) => {
    const Image = typeof part === 'string' ? part : 'nginx'
    const more = typeof part === 'string' ? {} : part
    const Spec: ServiceSpec = {
      Name: `${stack}_${name}`,
      TaskTemplate: { ContainerSpec: { Image } },
      ...(more.Mode?.ReplicatedJob === undefined && {
        UpdateConfig: { FailureAction: 'rollback' },
      }),
      ...more,
      Labels: { ...more.Labels, [namespaceLabel]: stack },
    }
    return { Name: Spec.Name, Spec }
  })
  const { transactions } = deployStack(cluster, stack, services, { Pruned })
  for (const changes of transactions) cluster.apply(changes)
}

/** Stores a release, and lets time pass until it has ended. */
export function releaseStack(...args: Parameters<typeof submitStack>): void {
  const [cluster, stack] = args
  submitStack(...args)
  for (let step = 0; step < 500; step++) {
    cluster.converge()
    if (!releasesOf(cluster.catalog, stack).some(isGoingOn)) return
    cluster.advance(5000)
  }
  assert.fail('the release does not end')
}

/** Lists the number and the state of each release of a stack, the newest first. */
export const statesOfReleases = ({ catalog }: FakeCluster, stack: string): string[] =>
  releasesOf(catalog, stack).map(({ Number, State }) => `${Number} ${State}`)
