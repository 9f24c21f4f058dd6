// Lets the tasks without a network follow the host's name servers. The engine's resolver keeps the servers
// that the host had when a container started. Tasks on overlay networks query meshd, which follows by itself.
import { join } from 'node:path'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { DockerCalls } from './docker/calls.ts'
import { bridgeNameOf, ownerFilter, type ContainerOwner } from './docker/container-state.ts'
import type { DockerClient } from './docker/docker-client.ts'
import type { DockerdSettingsReader } from './dockerd-settings.ts'
import { ResolverFile, withHostServers } from './standalone/resolver-files.ts'

export interface NameServerFollowerDeps extends DriverDeps {
  readonly owner: ContainerOwner
  readonly dockerd: Pick<DockerdSettingsReader, 'read'>
  /** Lists the name servers that the host has now. */
  readonly hostServers: () => readonly string[]
}

const checkPeriodMs = 10_000

/** Writes the host's name servers into the tasks' `resolv.conf` when they change, and again until that has succeeded. */
export function followNameServers(client: DockerClient, deps: NameServerFollowerDeps): Disposable {
  const { clock, log, hostServers } = deps
  const calls = new DockerCalls(client.docker, clock)
  let applied = hostServers()
  let isApplying = false

  const check = async (): Promise<void> => {
    const servers = hostServers()
    if (isApplying || jsonEqual(servers, applied)) return
    isApplying = true
    try {
      for (const id of await listFollowers(calls, deps)) {
        const file = new ResolverFile(join(await client.dataRoot(), 'containers', id), log)
        await file.edit((text) => withHostServers(text, servers))
      }
      applied = servers
    } catch (error) {
      log.debug({ reason: describeFault(error) }, "cannot give tasks the host's new name servers")
    }
    isApplying = false
  }
  return { [Symbol.dispose]: clock.every(checkPeriodMs, () => void check()) }
}

/** Lists the running containers that have only the task bridge, and for which nobody has chosen name servers. */
async function listFollowers(
  calls: DockerCalls,
  { owner, dockerd }: NameServerFollowerDeps,
): Promise<string[]> {
  if ((await dockerd.read())?.dns.servers.length) return []
  const filters = { label: ownerFilter(owner), network: [bridgeNameOf(owner)] }
  const listed = await calls.listContainers({ filters })

  const ids: string[] = []
  for (const { Id, NetworkSettings } of listed) {
    if (Object.keys(NetworkSettings.Networks).length > 1) continue
    const info = await calls.inspectContainer(Id)
    if (info !== null && !info.HostConfig.Dns?.length) ids.push(Id)
  }
  return ids
}
