// Name resolution in a task on overlay networks.
//
// The engine's resolver at 127.0.0.11 does not forward a single-label name if any `ndots` option is
// set, and resolves a container's hostname to local containers alone. So a task gets its own
// resolv.conf, which names meshd's server on the gateway. The engine's resolver forwards there too,
// for programs that are configured with its address.
import { createHash } from 'node:crypto'
import { chmod, mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { DiskReserve } from '#mesh/storage/disk-reserve.ts'
import { isInCidr } from '#mesh/base/ipv4.ts'
import { forwardingOptions, isNdots } from '#model/network.ts'
import type { ContainerRequest } from '../container-engine.ts'

const target = '/etc/resolv.conf'
/** The address of the engine's resolver in every container on a user-defined network. */
export const engineResolver = '127.0.0.11'

/**
 * Returns a gateway of the task, and then those of its own name servers that meshd cannot forward
 * to, because only the container reaches them. The list is empty without overlay networks.
 */
function serversOf({ overlays = [], settings }: ContainerRequest): string[] {
  const first = overlays.find(({ isInternal }) => !isInternal) ?? overlays[0]
  if (first === undefined) return []
  const near = ['127.0.0.0/8', ...overlays.map(({ subnet }) => subnet)]
  const own = (settings.DNSConfig?.Nameservers ?? []).filter(
    (server) => server !== engineResolver && near.some((cidr) => isInCidr(server, cidr)),
  )
  return [...new Set([first.gateway, ...own])]
}

/**
 * Points a task's DNS settings at meshd. The service's own name servers get the queries that meshd
 * forwards.
 *
 * @param path - The task's resolv.conf on the host, or null to leave that file to the engine.
 */
export function withOverlayDns(request: ContainerRequest, path: string | null): ContainerRequest {
  const servers = serversOf(request)
  if (servers.length === 0) return request
  const { DNSConfig: dns, Mounts: mounts = [] } = request.settings
  const settings: ContainerRequest['settings'] = {
    ...request.settings,
    DNSConfig: { ...dns, Nameservers: servers, Options: forwardingOptions(dns?.Options ?? []) },
    ...(path !== null && {
      Mounts: [...mounts, { Type: 'bind', Source: path, Target: target, ReadOnly: true }],
    }),
  }
  return { ...request, settings }
}

/**
 * Returns a task's resolv.conf(5). As in Docker, the search list defaults to the host's, and a name
 * is tried as it is first.
 *
 * @returns Null if the task has no overlay network, mounts the file itself, or needs the engine's
 *   resolver for the names on a node-local network.
 */
export function resolvConfOf(request: ContainerRequest, hostFile: string): string | null {
  const servers = serversOf(request)
  const { DNSConfig: dns, Mounts: mounts = [] } = request.settings
  const hasOwnFile = mounts.some(({ Target }) => Target === target || Target === '/etc')
  if (servers.length === 0 || hasOwnFile || request.localNetworks?.length) return null
  const hostSearch = [...hostFile.matchAll(/^(?:search|domain)[ \t]+(.*)/gm)].at(-1)?.[1] ?? ''
  const search = (dns?.Search?.length ? dns.Search : hostSearch.split(/\s+/)).filter(
    (domain) => domain !== '' && domain !== '.',
  )
  const options = dns?.Options ?? []
  return [
    ...servers.map((server) => `nameserver ${server}`),
    ...(search.length > 0 ? [`search ${search.join(' ')}`] : []),
    `options ${[...options, ...(options.some(isNdots) ? [] : ['ndots:0'])].join(' ')}`,
    '',
  ].join('\n')
}

/**
 * The resolv.conf files of a node's tasks, in one folder that the engine can see. A file is named by
 * its content, so their number grows with the networks and DNS settings, and not with the tasks.
 */
export class ResolvConfFiles {
  readonly #dir: string
  readonly #reserve: DiskReserve
  /** One at a time, so that a hanging disk holds only one thread of the pool. */
  readonly #writes = new SerialQueue()

  constructor(dataDir: string) {
    this.#dir = resolve(dataDir, 'resolv')
    this.#reserve = new DiskReserve(dataDir)
  }

  /** Writes a task's file and returns its path, or null if the task gets none. */
  async write(request: ContainerRequest): Promise<string | null> {
    if (serversOf(request).length === 0) return null
    const text = resolvConfOf(request, await readFile(target, 'utf8').catch(() => ''))
    if (text === null) return null
    const path = join(this.#dir, createHash('sha256').update(text).digest('hex').slice(0, 32))
    await this.#writes.run(() => this.#reserve.use(() => this.#ensure(path, text)))
    return path
  }

  async #ensure(path: string, text: string): Promise<void> {
    if ((await readFile(path, 'utf8').catch(() => null)) === text) return
    // Running containers have the file mounted, so it is replaced and never written in place.
    const draft = `${path}.new`
    await mkdir(this.#dir, { recursive: true })
    await writeFile(draft, text, { flush: true })
    // Every user of the container must be able to read it, whatever the daemon's umask.
    await chmod(draft, 0o644)
    await rename(draft, path)
  }

  removeAll(): Promise<void> {
    return rm(this.#dir, { recursive: true, force: true })
  }
}
