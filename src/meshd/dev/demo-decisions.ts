// Two more sites of `meshd dev`: one gets a bad release that is rolled back, and one sleeps and wakes.

import { setTimeout as sleep } from 'node:timers/promises'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'
import { canaryLabel, sleepLabel } from '#model/labels/traffic-labels.ts'
import type { DecisionKind } from '#model/traffic/state.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { createSite, isSiteUp } from './demo-sites.ts'

const pauseMs = 150
const maxDurationMs = 180_000

/** Creates the demo sites `release`, which has a canary, and `sleepy`, which sleeps when idle. */
export async function createControlledSites(client: MeshClient): Promise<void> {
  await createSite(client, 'release', 'release.localhost', { [canaryLabel]: '50%:1m' })
  await createSite(client, 'sleepy', 'sleepy.localhost', { [sleepLabel]: '15s' })
}

/**
 * Deploys a version of `release` that fails every request, and wakes `sleepy` once it sleeps. It prints
 * the cluster's decisions until both have happened. A failure ends it silently.
 */
export async function showDecisions(
  client: MeshClient,
  address: string,
  print: (line: string) => void,
  stopping: AbortSignal,
): Promise<void> {
  using limit = deadline(systemClock, maxDurationMs, stopping)
  const { signal } = limit
  const follow = async (name: string, last: DecisionKind, act: (isAsleep: boolean) => unknown) => {
    for (let seen = 0; ; await sleep(pauseMs, undefined, { signal })) {
      const { Decisions, IsAsleep = false } = await client.call('GET /services/{}/traffic', name)
      for (const { Index, Kind, Text } of Decisions.filter((one) => one.Index > seen)) {
        print(`${name}: ${Text}`)
        if (Kind === last) return
        seen = Index
      }
      await act(IsAsleep)
    }
  }
  const request = (): Promise<boolean> => isSiteUp(address, 'release.localhost')

  const release = async (): Promise<void> => {
    while (!(await request())) await sleep(pauseMs, undefined, { signal })
    const { ID, Version, Spec } = await client.call('GET /services/{}', 'release')
    const ContainerSpec = { ...Spec.TaskTemplate.ContainerSpec, Env: ['WHOAMI_STATUS=500'] }
    const spec = { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, ContainerSpec } }
    await client.updateService(ID, Version.Index, { spec })
    print('release: deploying a version that fails every request')
    await follow('release', 'canary-failed', request)
  }
  await Promise.allSettled([
    release(),
    follow('sleepy', 'wake', (isAsleep) => isAsleep && isSiteUp(address, 'sleepy.localhost')),
  ])
}
