// Whether this daemon can run overlay networks, and which subnets its machine uses otherwise.
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { open, readFile } from 'node:fs/promises'
import { createServer, type Server } from 'node:net'
import { networkInterfaces } from 'node:os'
import { blockContains, formatIpv4Block, isDefaultRoute, parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { EngineNetwork } from '../containers/engine-networks.ts'
import { dnsPort } from '#model/network.ts'
import { hostRemedies, namedRemedy } from '#model/remedies.ts'
import type { NodeError } from '#model/node-errors.ts'
import type { HostRoute } from '#platform/runtime/host-routes.ts'
import { findProgram, pathWithSbin } from '#platform/runtime/run-program.ts'
import { isInUserNamespace, localRemedy } from '../host/system-traits.ts'
import { hostPrograms, runCommand } from './host-command.ts'

/** The bit of `CAP_NET_ADMIN` in `CapEff` (capabilities(7)). */
const capNetAdmin = 12n
/** The most subnets in `NodeRecord.localSubnets`. */
const maxSubnets = 256

/** Names what the machine lacks for overlay networks, with a remedy. Null if it has everything. */
export async function findMissingSupport(): Promise<NodeError | null> {
  const status = await readFile('/proc/self/status', 'latin1').catch(() => '')
  const capabilities = BigInt(`0x${/^CapEff:\s*(\w+)/m.exec(status)?.[1] ?? 0}`)
  if (process.getuid?.() !== 0 || ((capabilities >> capNetAdmin) & 1n) === 0n) {
    return { text: 'meshd does not run as root with CAP_NET_ADMIN', remedy: hostRemedies.runAsRoot }
  }

  try {
    await (await open('/dev/net/tun', 'r+')).close()
  } catch (error) {
    // A container may have the file without the right to use the device.
    if (/^E(?:NOENT|NODEV|PERM|ACCES)/.test(errorMessage(error))) {
      return {
        text: '/dev/net/tun is missing or not usable',
        remedy: localRemedy(hostRemedies.loadTun),
      }
    }
  }

  const missing: [program: string, debianPackage: string][] = []
  for (const entry of Object.entries(hostPrograms)) {
    if ((await findProgram(entry[0], pathWithSbin())) === null) missing.push(entry)
  }
  if (missing.length === 0) return null
  const programs = missing.map(([program]) => program).join(' and ')
  const packages = missing.map(([, name]) => name)
  return {
    text: `${programs} ${missing.length > 1 ? 'are' : 'is'} not installed`,
    remedy: localRemedy(namedRemedy('install', ...packages)),
  }
}

/** Lets the kernel check nft commands, which may use the chain `ip mesh_check c`. Returns nft's error or null. */
async function checkRules(commands: string): Promise<string | null> {
  const script = `add table ip mesh_check; add chain ip mesh_check c; ${commands}`
  return (await runCommand('nft', ['--check', script])).error
}

/** Names a kind of rule that overlay networks need and the kernel refuses, with a remedy. Null if there is none. */
export async function findRefusedRules(): Promise<NodeError | null> {
  const error = await checkRules(
    'add rule ip mesh_check c ct state new dnat to numgen inc mod 1 map { 0 : 192.0.2.1 }; add table bridge mesh_check; add chain bridge mesh_check c { type filter hook prerouting priority 0; }',
  )
  return error ? { text: error, remedy: hostRemedies.checkKernel } : null
}

/** Whether nftables may rewrite packet headers. Since commit 968cc2c96390, Linux refuses that in a user namespace. */
export const canRewriteHeaders = async (): Promise<boolean> =>
  !isInUserNamespace() ||
  (await checkRules('add rule ip mesh_check c ip saddr set 192.0.2.1')) === null

/** Whether the engine's bridges, if it has any, are in this process's network namespace. */
export function isEngineLocal(
  networks: readonly EngineNetwork[],
  routes: readonly HostRoute[],
): boolean {
  const bridges = networks.filter(
    ({ device, subnets, overlay }) => device !== null && subnets.length > 0 && !overlay,
  )
  const isRouted = ({ device, subnets }: EngineNetwork): boolean =>
    routes.some((route) => route.device === device && subnets.includes(route.destination))
  return bridges.length === 0 || bridges.some(isRouted)
}

/**
 * Takes the lock of the overlay devices and tables. It is an abstract unix socket, which belongs to
 * the network namespace, as they do, and ends with the process.
 *
 * @returns Null if another daemon holds it.
 */
export async function lockOverlays(): Promise<Server | null> {
  const server = createServer((socket) => socket.destroy())
  try {
    await once(server.listen('\0meshd-overlay'), 'listening')
    return server.unref()
  } catch {
    return null
  }
}

/**
 * Whether another program listens on the DNS server's port on all addresses. The server binds only
 * gateways, so binding a loopback address does not conflict with it, and needs no network.
 */
export async function isDnsPortTaken(port: number = dnsPort): Promise<boolean> {
  const host = '127.0.79.53'
  const udp = createSocket({ type: 'udp4', reusePort: true })
  const tcp = createServer((socket) => socket.destroy())
  try {
    await once(udp.bind(port, host), 'listening')
    await once(tcp.listen({ port, host, reusePort: true }), 'listening')
    return false
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EADDRINUSE'
  } finally {
    udp.close()
    tcp.close()
  }
}

/** Lists the IPv4 addresses of the host and of its routers, apart from the gateways of overlays. */
export const hostAddresses = (routes: readonly HostRoute[]): string[] => [
  ...Object.entries(networkInterfaces())
    .flatMap(([device, addresses = []]) => (device.startsWith('mb-') ? [] : addresses))
    .flatMap(({ address, family, internal }) => (family === 'IPv4' && !internal ? address : [])),
  ...new Set(routes.flatMap(({ router }) => router ?? [])),
]

/**
 * Lists the IPv4 subnets that the machine uses apart from overlay networks: the widest blocks, in
 * order of address. Of too many, such as the host routes of a VPN, the smallest are left out.
 *
 * @param others - Further addresses and CIDRs in use.
 */
export function localSubnetsOf(
  networks: readonly EngineNetwork[],
  routes: readonly HostRoute[],
  others: readonly string[],
): string[] {
  const blocks = parseIpv4Blocks([
    ...networks.flatMap(({ overlay, subnets }) => (overlay === undefined ? subnets : [])),
    ...routes.flatMap(({ device, destination }) => (/^m[bt]-/.test(device) ? [] : destination)),
    ...others,
  ])
    .filter((block) => !isDefaultRoute(block))
    .sort((left, right) => left.first - right.first || right.size - left.size)
  const widest: typeof blocks = []
  for (const block of blocks) {
    const last = widest.at(-1)
    if (last === undefined || !blockContains(last, block.first)) widest.push(block)
  }
  const retained = new Set(widest.toSorted((a, b) => b.size - a.size).slice(0, maxSubnets))
  return widest.filter((block) => retained.has(block)).map(formatIpv4Block)
}
