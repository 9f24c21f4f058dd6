import { readFile, stat, statfs } from 'node:fs/promises'
import { sleep, withTimeout } from '#mesh/base/clock.ts'
import { validityOf } from '#mesh/identity/pem.ts'
import type {
  DiskObservation,
  EngineDefect,
  MachineObservation,
  Measurement,
  NodeObservation,
} from '#model/diagnosis/observations.ts'
import type { HostTrait } from '#model/host-traits.ts'
import type { NodeRecord } from '#model/observed.ts'
import { hostRemedies, type Remedy } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { probeProtections } from '#platform/runtime/run-program.ts'
import { canRewriteHeaders, findMissingSupport } from '../network/host-support.ts'
import { countLocalContainers } from '#wire/tables/network-table.ts'
import { isRootless } from '../containers/dockerd-settings.ts'
import {
  containerdLostReason,
  hasLostContainerd,
  isContainerdResponding,
} from '../containers/docker/containerd-probe.ts'
import { dataRootOf } from '../containers/docker/docker-client.ts'
import { hasLostRules, type EngineLists } from './engine-rules.ts'
import { observeFilteredPorts } from './filtered-ports.ts'
import { probeHostPorts } from './host-port-probes.ts'
import { probeImageVolumes } from './image-volume-probes.ts'
import { probeMtu } from './mtu-probes.ts'
import type { ObservedParts } from './node-parts.ts'
import { observeFirewall } from './observe-firewall.ts'
import { observeGatewayErrors, observeIngress } from './observe-ingress.ts'
import { observeSwarm } from './observe-swarm.ts'
import { probeOverlays } from './overlay-probes.ts'
import {
  maxProbedPorts,
  probeOwnPorts,
  probePeerPorts,
  probePeers,
  probePublishedPorts,
  probeRouteTargets,
} from './port-probes.ts'
import { probeRouting } from './routing-probes.ts'
import { readSystemTraits } from '../host/system-traits.ts'

const diskTimeoutMs = 2000
const rulesTimeoutMs = 4000
const firewallTimeoutMs = 7000
const catchUpTimeoutMs = 5000
const catchUpPollMs = 100

/**
 * Runs all probes of this node at the same time. Each has a timeout, and together they take at most
 * 10 s.
 */
export async function observeNode(
  parts: ObservedParts,
): Promise<Omit<NodeObservation, 'raft' | 'pausedMs'>> {
  const swarmServices = parts.node.role === 'manager' ? observeSwarm(parts) : undefined
  const programs = probeProtections()
  const refusingTargets = probeRouteTargets(parts)
  const imageVolumes = probeImageVolumes(parts)
  const filteredPorts = withTimeout(
    parts.clock,
    firewallTimeoutMs,
    observeFilteredPorts(parts),
    () => null,
  )
  const [machine, [peers, ownPorts], ingressPorts, hostPorts, peerPorts, overlays, mtu, firewall] =
    await Promise.all([
      observeMachine(parts, parts.view().observed.nodes.get(parts.node.self)),
      Promise.all([probePeers(parts), probeOwnPorts(parts)]),
      probePublishedPorts(parts),
      probeHostPorts(parts),
      probePeerPorts(parts),
      probeOverlays(parts),
      probeMtu(parts),
      withTimeout(parts.clock, firewallTimeoutMs, observeFirewall(parts), () => undefined),
    ])

  const pem = parts.node.identity?.certificatePem
  const certificate = pem === undefined ? { notBeforeMs: 0, notAfterMs: 0 } : validityOf(pem)
  const { version } = parts
  const { exposedTokenFile } = parts.settings
  const routingFaults = await probeRouting(parts)
  const ingress = await observeIngress(parts)
  const ports = ingressPorts && [...ingressPorts, ...hostPorts]
  const tcpPorts = ingressPorts?.filter(({ port }) => port.endsWith('/tcp')) ?? []
  if (tcpPorts.length > maxProbedPorts) machine.unmeasured.push('ports')

  return {
    version,
    ...machine,
    certificate,
    peers,
    ownPorts,
    ports,
    peerPorts,
    overlays,
    mtu,
    firewall,
    filteredPorts: await filteredPorts,
    routingFaults,
    programs: await programs,
    refusingTargets: await refusingTargets,
    imageVolumes: await imageVolumes,
    gatewayErrors: observeGatewayErrors(parts),
    swarmServices: await swarmServices,
    load: parts.load?.(),
    bouncers: parts.bouncers?.(),
    processes: await parts.processes(),
    accessLog: parts.ingressProcess()?.accessLog,
    historyError: parts.ingressProcess()?.historyError,
    ...(ingress && { ingress }),
    ...(exposedTokenFile && { exposedTokenFile }),
  }
}

type MachineParts = Pick<
  ObservedParts,
  'dataDir' | 'clock' | 'networks' | 'readEngine' | 'readDockerd'
>

/**
 * Reads the engine, the kernel and the disks.
 *
 * @param record - The faults that the node has already found.
 */
export async function observeMachine(
  parts: MachineParts,
  record: Partial<NodeRecord> = {},
): Promise<MachineObservation & { readonly unmeasured: Measurement[] }> {
  const unmeasured: Measurement[] = []
  const traits = readSystemTraits()
  const [engineAndDisks, kernel] = await Promise.all([
    observeEngineAndDisks(parts, unmeasured, traits),
    observeKernel(parts, record, unmeasured, traits),
  ])
  return { ...engineAndDisks, kernel, traits, unmeasured }
}

async function observeEngineAndDisks(
  parts: MachineParts,
  unmeasured: Measurement[],
  traits: HostTrait[],
): Promise<Pick<NodeObservation, 'engine' | 'disks'>> {
  const paths: [DiskObservation['use'], string][] = [['meshd', parts.dataDir]]
  let engine: NodeObservation['engine'] = null
  try {
    const info = await parts.readEngine?.('/info')
    if (info !== undefined) {
      const [defect, error] = await Promise.all([
        findDefect(parts, info, unmeasured),
        findContainerdError(parts, info),
      ])
      engine = { version: String(info['ServerVersion']), ...error, ...(defect && { defect }) }
      paths.push(['engine', dataRootOf(info)])
      if (info['MemoryLimit'] === false) traits.push('no-memory-limit')
      if (info['PidsLimit'] === false) traits.push('no-pids-limit')
    }
  } catch (error) {
    const { text, remedy } = toNodeError(error)
    engine = {
      version: '',
      error: (error as NodeJS.ErrnoException).code ?? text,
      ...(remedy && { remedy }),
    }
  }

  // The engine's directory may be hidden from the daemon, and a network file system may hang.
  const [own = null, other = null] = await Promise.all(
    paths.map(([use, path]) =>
      withTimeout(parts.clock, diskTimeoutMs, observeDisk(use, path), () => null).catch(() => null),
    ),
  )
  if (own === null) unmeasured.push('meshd-disk')
  if (other === null && paths.length > 1) unmeasured.push('engine-disk')
  const distinct = own?.device === other?.device ? [own] : [own, other]
  return { engine, disks: distinct.flatMap((each) => each?.disk ?? []) }
}

async function findContainerdError(
  { readDockerd, clock }: MachineParts,
  info: Readonly<Record<string, unknown>>,
): Promise<{ error: string | null; remedy?: Remedy }> {
  const probe = async () =>
    isContainerdResponding((await readDockerd())?.containerdSockets ?? [], clock)
  return (await hasLostContainerd(info, probe))
    ? { error: containerdLostReason, remedy: hostRemedies.startContainerd }
    : { error: null }
}

/**
 * Returns the engine's defect, or null: it is rootless, its settings are hidden, or its firewall
 * rules were flushed. It adds to `unmeasured` what it cannot see.
 */
async function findDefect(
  { readDockerd, readEngine, networks, clock }: MachineParts,
  info: Readonly<Record<string, unknown>>,
  unmeasured: Measurement[],
): Promise<EngineDefect | null> {
  if (isRootless(info)) return 'rootless'
  const dockerd = await readDockerd()
  if (dockerd === null) {
    unmeasured.push('engine-processes')
    return countLocalContainers(networks()) > 0 ? 'settings-hidden' : null
  }
  if (!dockerd.hasFirewallRules) return null

  const list = async <Item>(path: string) => (await readEngine?.(path)) as unknown as Item[]
  const engine: EngineLists = {
    version: String(info['ServerVersion']),
    networks: () => list('/networks'),
    containers: () => list('/containers/json'),
  }
  const checking = hasLostRules(engine, clock).catch(() => null)
  const isLost = await withTimeout(clock, rulesTimeoutMs, checking, () => null)
  if (isLost === null) unmeasured.push('engine-rules')
  return isLost ? 'rules-flushed' : null
}

async function observeDisk(use: DiskObservation['use'], path: string) {
  const [{ dev: device }, space] = await Promise.all([stat(path), statfs(path)])
  const freeBytes = space.bavail * space.bsize
  const totalBytes = space.blocks * space.bsize
  const freeInodes = space.files === 0 ? null : space.ffree
  return { device, disk: { use, path, freeBytes, totalBytes, freeInodes } }
}

const readSysctl = (name: string): Promise<number> =>
  readFile(`/proc/sys/net/${name}`, 'latin1').then(Number, () => Number.NaN)

async function observeKernel(
  parts: MachineParts,
  record: Partial<NodeRecord>,
  unmeasured: Measurement[],
  traits: HostTrait[],
): Promise<NodeObservation['kernel']> {
  if (parts.readEngine === null) {
    return { overlayError: null, secretsError: null, lacksForwarding: false, conntrackUsage: 0 }
  }

  if (!(await canRewriteHeaders())) traits.push('no-header-rewrite')
  if ((await readSysctl('bridge/bridge-nf-call-iptables')) !== 1) traits.push('no-bridge-filter')

  const [missing, forwarding, tracked, maxTracked] = await Promise.all([
    findMissingSupport(),
    readSysctl('ipv4/ip_forward'),
    readSysctl('netfilter/nf_conntrack_count'),
    readSysctl('netfilter/nf_conntrack_max'),
  ])
  if ([forwarding, tracked, maxTracked].some(Number.isNaN)) unmeasured.push('sysctls')
  const overlayRemedy = missing ? missing.remedy : record.networkRemedy
  return {
    overlayError: missing?.text ?? record.networkError ?? null,
    ...(overlayRemedy && { overlayRemedy }),
    // The agent can check its directory for secrets only through the engine.
    secretsError: (record.engineReady === true && record.secretsError) || null,
    lacksForwarding: forwarding === 0 && countLocalContainers(parts.networks()) > 0,
    conntrackUsage: maxTracked > 0 ? tracked / maxTracked || 0 : 0,
  }
}

/** Reports the Raft state. A manager first waits up to 5 s for `appliedIndex`. */
export async function observeRaft(
  { node, view, clock }: ObservedParts,
  appliedIndex: number,
): Promise<NodeObservation['raft']> {
  for (let waitedMs = 0; waitedMs < catchUpTimeoutMs; waitedMs += catchUpPollMs) {
    if (node.role !== 'manager' || view().catalog.index >= appliedIndex) break
    await sleep(clock, catchUpPollMs)
  }
  return { isLeader: node.leader().isSelf, appliedIndex: view().catalog.index }
}
